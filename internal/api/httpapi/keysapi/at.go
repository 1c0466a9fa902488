package keysapi

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

func (a *api) revision(r *httpapi.Request, _ *wire.None) (wire.Revision, error) {
	rev, err := a.revisionAt(r.Context(), &r.Params)
	return wire.Revision{Revision: rev}, err
}

// revisionAt returns the revision at the time in the parameter at: a duration before now, or a time in
// the format of RFC 3339.
func (a *api) revisionAt(ctx context.Context, p *httpapi.Params) (kv.Revision, error) {
	if a.Capabilities.RevisionAt == nil {
		return 0, kv.WithNextStep(kv.Errorf(kv.Unsupported, "this member does not support the parameter \"at\""), "use rev")
	}
	var ago time.Duration
	// In a query, the + of a time zone means a space unless the client has percent-encoded it.
	if t, err := time.Parse(time.RFC3339, strings.ReplaceAll(p.Text("at"), " ", "+")); err == nil {
		if ago = time.Since(t); ago < 0 {
			return 0, kv.WithNextStep(kv.Errorf(kv.OutOfRange, "the time of the parameter \"at\" is in the future"), "use an earlier time")
		}
	} else if ago = p.Duration("at"); p.Err() != nil || ago == 0 {
		return 0, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "missing or invalid value of the parameter \"at\""),
			"write a duration before now, as in at=90s, or a time, as in at=2026-01-31T12:00:00Z")
	}
	now, err := a.clock.now(ctx, a.Store)
	if err != nil {
		return 0, err
	}
	rev := a.Capabilities.RevisionAt(now - kv.Time(ago.Milliseconds()))
	if rev == 0 {
		return 0, kv.WithNextStep(kv.Errorf(kv.OutOfRange, "the store has no state from this time (parameter \"at\")"),
			"use a later time; 'concord cluster reads' shows how long old states are retained, "+
				"and a member does not know the times before its own start")
	}
	return rev, nil
}

// clockInterval is how long the type clock computes the cluster time from its last reading and the
// local time. After this interval, it writes a log entry to get a new reading.
const clockInterval = time.Second

// clock provides the current cluster time. The timestamp of the last log entry is not sufficient:
// in an idle cluster, it can be hours old.
type clock struct {
	last atomic.Pointer[clockReading]
}

type clockReading struct {
	cluster kv.Time
	local   time.Time
}

// now returns the cluster time. If the cached time is too old, it commits a no-op transaction.
func (c *clock) now(ctx context.Context, s kv.KV) (kv.Time, error) {
	if r := c.last.Load(); r != nil && time.Since(r.local) < clockInterval {
		return r.cluster + kv.Time(time.Since(r.local).Milliseconds()), nil
	}
	anonymous, cancel := context.WithCancel(context.Background()) // the caller needs no permission to write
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
	c.last.Store(&clockReading{res.Time, time.Now()})
	return res.Time, nil
}
