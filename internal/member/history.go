package member

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/journal"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// history implements [kv.History].
type history struct{ n *Node }

// History returns the access to the journal.
func (n *Node) History() kv.History { return history{n} }

// maxHistoryQueries is the number of queries that read the journal at the same time. Others wait.
const maxHistoryQueries = 4

// query waits until the state is recent enough, and calls run. It reports denied calls to the observers.
func (h history) query(ctx context.Context, level kv.ReadLevel, run func() error) error {
	n := h.n
	if level > kv.Eventual {
		return kv.Errorf(kv.InvalidArgument, "invalid read level %d", level)
	}
	if err := n.barrier(ctx, level); err != nil {
		return err
	}
	select {
	case n.journal.queries <- struct{}{}:
		defer func() { <-n.journal.queries }()
	case <-ctx.Done():
		return ctx.Err()
	case <-n.done:
		return kv.ErrClosed
	}
	err := run()
	if err != nil {
		n.events.Failed(ctx, 0, err)
	}
	return err
}

func (h history) Records(ctx context.Context, q kv.HistoryQuery) (page kv.HistoryPage, err error) {
	if err := checkHistoryQuery(&q); err != nil {
		return page, err
	}
	err = h.query(ctx, q.Level, func() error {
		viewer, err := h.viewer(ctx, &q)
		if err != nil {
			return err
		}
		page, err = h.n.journal.Records(ctx, &q, viewer)
		page.Time = h.n.machine.Status().Time
		return err
	})
	return page, err
}

func checkHistoryQuery(q *kv.HistoryQuery) error {
	switch {
	case len(q.Key) == 0 && len(q.End) > 0:
		return kv.ErrEmptyKey
	case q.Limit < 0 || q.MinRevision < 0 || q.MaxRevision < 0:
		return kv.Errorf(kv.InvalidArgument, "the limit and the revisions of a history query must not be negative")
	case len(q.Revisions) > kv.MaxHistoryLimit:
		return kv.Errorf(kv.InvalidArgument, "too many revisions in a history query: at most %d are allowed", kv.MaxHistoryLimit)
	case q.Series > kv.SeriesMain|kv.SeriesBusy|kv.SeriesAdmin:
		return kv.Errorf(kv.InvalidArgument, "invalid series %d in a history query", uint8(q.Series))
	}
	return nil
}

// viewer checks the permissions for q, and returns what the caller may see.
func (h history) viewer(ctx context.Context, q *kv.HistoryQuery) (*journal.Viewer, error) {
	caller := h.n.caller(ctx)
	subject := h.n.machine.Subject(caller)
	v := &journal.Viewer{Addresses: subject.CheckRight(kv.ManageAuth) == nil}
	if a := kv.AuthorOf(ctx); a != nil {
		v.Author = *a
	}
	if caller != nil {
		v.Author.User = caller.User
	}
	switch {
	case q.Audit:
		return v, subject.CheckRight(kv.ManageAuth)
	case len(q.Key) > 0:
		return v, subject.CheckKeys(kv.ReadAccess, q.Key, q.End)
	}
	err := subject.CheckKeys(kv.ReadAccess, []byte{0}, []byte{0})
	if errors.Is(err, kv.ErrPermissionDenied) {
		v.MayRead = func(key []byte) bool { return subject.CheckKeys(kv.ReadAccess, key, nil) == nil }
		err = subject.CheckRight(kv.AnyUser)
	}
	return v, err
}

func (h history) RangeAt(ctx context.Context, r kv.PastRange) (res kv.PastRangeResult, err error) {
	if err := h.n.cfg.Limits.CheckRange(&kv.Range{Key: r.Key, Limit: int64(r.Limit)}); err != nil {
		return res, err
	}
	if r.Revision < 0 {
		return res, kv.Errorf(kv.InvalidArgument, "invalid revision %d: must not be negative", r.Revision)
	}
	err = h.query(ctx, r.Level, func() error {
		view := h.n.machine.ViewAs(h.n.caller(ctx))
		defer view.Close()
		res, err = h.n.journal.RangeAt(ctx, view, &r)
		return err
	})
	return res, err
}

func (h history) RevisionAtTime(ctx context.Context, t time.Time) (rev kv.Revision, err error) {
	err = h.query(ctx, kv.Strong, func() error {
		if err = h.n.authorize(ctx, kv.AnyUser); err == nil {
			rev, err = h.n.journal.RevisionAtTime(ctx, t)
		}
		return err
	})
	return rev, err
}

func (h history) HistoryStatus(ctx context.Context) (s kv.HistoryStatus, err error) {
	err = h.query(ctx, kv.Strong, func() error {
		if err := h.n.authorize(ctx, kv.AnyUser); err != nil {
			return err
		}
		if s, err = h.n.journal.Status(); err != nil && !errors.Is(err, kv.ErrHistoryDisabled) {
			return err
		}
		state, status := h.n.machine.History(), h.n.machine.Status()
		s.Header, s.HistorySettings, s.Start = kv.Header{Revision: status.Revision, Time: status.Time}, state.HistorySettings, state.Start
		if s.Exclude = append([]string(nil), s.Exclude...); state.Started != 0 {
			s.Started = time.UnixMilli(state.Started).UTC()
		}
		return nil
	})
	return s, err
}

func (h history) ChangeHistory(ctx context.Context, c kv.HistoryChange) error {
	n := h.n
	if err := n.barrier(ctx, kv.Strong); err != nil {
		return err
	}
	if err := n.Authorize(ctx, kv.ManageCluster); err != nil {
		return err
	}
	if _, err := machine.ChangedHistory(n.machine.History().HistorySettings, &c); err != nil {
		return err
	}
	if n.machine.ClusterLevel() < machine.HistoryLevel {
		switch {
		case c.Enabled != nil && *c.Enabled:
		case c.MaxAge == nil && c.MaxBytes == nil && len(c.AddExclude) == 0:
			return nil // nothing changes
		default:
			return kv.ErrHistoryDisabled
		}
		if err := n.raiseClusterLevel(ctx, machine.HistoryLevel); err != nil {
			return err
		}
	}
	_, err := n.proposeHeader(ctx, nil, func(dst []byte) []byte { return machine.EncodeHistory(dst, &c, time.Now()) })
	return err
}

// levelWait is how long raiseClusterLevel waits for members that have just started to report their level.
const levelWait = 2 * time.Second

// raiseClusterLevel raises the cluster level, or returns an error that names the members with an older program.
func (n *Node) raiseClusterLevel(ctx context.Context, level uint32) error {
	timeout := time.After(levelWait)
	for waiting := true; waiting; {
		changed := n.machine.ConfigChanged()
		if n.machine.LowestMemberLevel() >= level {
			if err := n.changeSettings(ctx, machine.SettingsChange{Level: &level}); err != nil || n.machine.ClusterLevel() >= level {
				return err
			}
		}
		select {
		case <-changed:
		case <-timeout:
			waiting = false
		case <-ctx.Done():
			waiting = false
		}
	}
	var old []string
	for _, m := range n.machine.Members() {
		if m.Level < level && (m.Level != 0 || m.Name != "") {
			old = append(old, fmt.Sprintf("%q", m.Name))
		}
	}
	err := kv.Errorf(kv.FailedPrecondition, "history needs feature level %d, but these members run an older program: %s: %w",
		level, strings.Join(old, ", "), kv.ErrUnsupported)
	return kv.WithNextStep(err, "upgrade these members or remove them")
}

func (h history) Purge(ctx context.Context, key, end []byte) (kv.PurgeResult, error) {
	n := h.n
	if len(key) == 0 {
		return kv.PurgeResult{}, kv.ErrEmptyKey
	}
	if err := n.barrier(ctx, kv.Strong); err != nil {
		return kv.PurgeResult{}, err
	}
	if err := n.Authorize(ctx, kv.ManageCluster); err != nil {
		return kv.PurgeResult{}, err
	}
	if !n.machine.History().Enabled {
		return kv.PurgeResult{}, kv.ErrHistoryDisabled
	}
	header, err := n.proposeHeader(ctx, nil, func(dst []byte) []byte { return machine.EncodePurge(dst, key, end) })
	if err != nil {
		return kv.PurgeResult{}, err
	}
	// The purge is first, because other members can have records that this member lacks.
	if err := h.query(ctx, kv.Eventual, func() error { return h.findPurged(ctx, key, end, header.Revision) }); err != nil {
		return kv.PurgeResult{}, err
	}
	return kv.PurgeResult{Header: header, Compacted: n.machine.CompactRevision(), Pending: n.awaitPurge(ctx, n.machine.History())}, nil
}

// findPurged returns an error unless the journal has a change of a range of keys up to the revision rev.
func (h history) findPurged(ctx context.Context, key, end []byte, rev kv.Revision) error {
	result := "no value was purged"
	for q := (kv.HistoryQuery{Key: key, End: end, MaxRevision: rev, NoChanges: true, Limit: 1}); ; {
		page, err := h.n.journal.Records(ctx, &q, new(journal.Viewer))
		if err != nil {
			return fmt.Errorf("the purge was executed, but it is unknown whether a key has matched: %w", err)
		}
		if len(page.Records) > 0 {
			return nil
		}
		for _, g := range page.Gaps {
			if g.Reason == kv.GapMissing {
				result = fmt.Sprintf("this member lacks %v; other members purge their matching values", g)
			}
		}
		if q.Continue = page.Continue; q.Continue == "" {
			break
		}
	}
	text := fmt.Sprintf("the history contains no change of %s; %s", machine.DescribeRange(key, end), result)
	return kv.WithNextStep(&kv.Error{Code: kv.NotFound, Message: text, Err: kv.ErrKeyNotFound},
		"check the spelling; to purge all keys that start with a text, select it as a prefix")
}
