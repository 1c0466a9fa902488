package keysapi

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/keys/clusterclock"
	"github.com/concord-kv/concord/kv"
)

func (a *api) revision(r *httpapi.Request, _ *wire.None) (wire.Revision, error) {
	rev, err := a.revisionAt(r.Context(), &r.Params)
	return wire.Revision{Revision: rev}, err
}

// revisionAt returns the revision that was current at the time given in the query parameter "at".
func (a *api) revisionAt(ctx context.Context, p *httpapi.Params) (kv.Revision, error) {
	at, err := httpapi.PastTime("at", p.Text("at"))
	if err = cmp.Or(p.Err(), err); err != nil {
		return 0, err
	}
	if a.Capabilities.History == nil {
		return a.recentRevision(ctx, at.Time)
	}
	rev, err := a.Capabilities.History.RevisionAtTime(ctx, at.Time)
	if !errors.Is(err, kv.ErrHistoryDisabled) && !errors.Is(err, kv.ErrHistoryGap) {
		return rev, err
	}
	// The on-disk history has no record of the requested time. That is an error unless the time is
	// before the start of the history. Do not fill a later gap from the revisions in memory,
	// because their timestamps are not exact.
	if errors.Is(err, kv.ErrHistoryGap) {
		status, failed := a.Capabilities.History.HistoryStatus(ctx)
		if failed != nil || !status.Started.IsZero() && !at.Time.Before(status.Started) {
			return 0, err
		}
	}
	rev, notRecent := a.recentRevision(ctx, at.Time)
	if notRecent != nil && errors.Is(err, kv.ErrHistoryGap) {
		return 0, err
	}
	return rev, notRecent
}

// recentRevision returns the revision that was current at the given time. It searches only the
// revisions that are still in memory.
func (a *api) recentRevision(ctx context.Context, at time.Time) (kv.Revision, error) {
	if a.Capabilities.RevisionAt == nil {
		return 0, kv.WithNextStep(kv.Errorf(kv.Unsupported, "this member does not support the parameter \"at\""), "use rev")
	}
	ago := time.Since(at)
	now, err := a.clock.now(ctx, a.Store)
	if err != nil {
		return 0, err
	}
	rev := a.Capabilities.RevisionAt(now - kv.Time(ago.Milliseconds()))
	if rev == 0 {
		return 0, kv.WithNextStep(kv.Errorf(kv.OutOfRange, "the store has no state from this time (parameter \"at\")"),
			"use a later time; 'concord cluster retention' shows how long old states are retained, "+
				"and 'concord cluster history --enable' keeps future changes on disk")
	}
	return rev, nil
}

// withHistory wraps a handler so that it reads compacted revisions from the on-disk history of the
// keys (the journal).
func (a *api) withHistory(serve httpapi.Handler) httpapi.Handler {
	return func(w http.ResponseWriter, r *httpapi.Request) error {
		if a.Capabilities.History != nil && (r.Params.Has("rev") || r.Params.Has("at")) {
			r.Store = &pastStore{r.Store, history.NewReader(history.Join(r.Store, a.Capabilities.History)), w.Header()}
		}
		return serve(w, r)
	}
}

// pastStore is a store that reads compacted revisions from the on-disk history. A read fails if the
// history does not contain the state of a requested key.
type pastStore struct {
	httpapi.Store
	reader *history.Reader
	header http.Header // of the response
}

func (s *pastStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	res, err := s.reader.Range(ctx, r)
	if errors.As(err, new(*history.NotRecordedError)) {
		return res, kv.WithNextStep(err, "use a later revision; 'concord cluster history --enable' keeps future changes on disk")
	} else if err != nil {
		return res, err
	}
	if err := s.reader.Err(); err != nil {
		return kv.RangeResult{}, kv.WithNextStep(err, "GET /v1/history/state returns the keys whose state is known")
	}
	_, gaps := s.reader.Missing()
	for _, gap := range gaps[len(s.header[gapHeader]):] {
		s.header.Add(gapHeader, gap.String())
	}
	return res, nil
}

const gapHeader = "Concord-History-Gap"

// clockInterval limits how often [clock] asks the cluster for the current time. Each request costs
// a log entry.
const clockInterval = time.Second

// clock tells the current time on the cluster's replicated clock. The timestamp of the last log
// entry would not do: in an idle cluster, it can be hours old.
type clock struct {
	last atomic.Pointer[clusterclock.Reading]
}

// now returns the cluster time. If the cached time is too old, it commits a no-op transaction.
func (c *clock) now(ctx context.Context, s kv.KV) (kv.Time, error) {
	if r := c.last.Load(); r != nil && time.Since(r.Local) < clockInterval {
		return r.Cluster + kv.Time(time.Since(r.Local).Milliseconds()), nil
	}
	// Reading the cluster's clock takes a write transaction that changes nothing. Run it in an
	// anonymous context, so that the client needs no write permission.
	anonymous, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	key := []byte(kv.ReservedPrefix + "time")
	res, err := s.Txn(anonymous, kv.Txn{
		Compare: []kv.Compare{{Key: key, Target: kv.CompareMod, Relation: kv.Less}}, // never true
		Success: []kv.Op{{Kind: kv.OpDelete, Key: key}},
	})
	if err != nil {
		return 0, kv.Errorf(kv.CodeOf(err), "get the cluster time for the parameter \"at\": %w", err)
	}
	c.last.Store(&clusterclock.Reading{Cluster: res.Time, Local: time.Now()})
	return res.Time, nil
}
