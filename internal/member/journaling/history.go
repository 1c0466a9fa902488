package journaling

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/journal"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

var _ kv.History = (*Service)(nil)

// maxHistoryQueries is the number of queries that read the journal at the same time. Others wait.
const maxHistoryQueries = 4

// query waits until this member can serve a read at the given read level, and then calls the
// function run. If the client lacks a permission, query reports that error to the observers.
func (s *Service) query(ctx context.Context, level kv.ReadLevel, run func() error) error {
	if level > kv.Eventual {
		return kv.Errorf(kv.InvalidArgument, "invalid read level %d", level)
	}
	if err := s.host.Path.DataBarrier(ctx, level); err != nil {
		return err
	}
	select {
	case s.queries <- struct{}{}:
		defer func() { <-s.queries }()
	case <-ctx.Done():
		return ctx.Err()
	case <-s.host.Done:
		return kv.ErrClosed
	}
	err := run()
	if err != nil {
		s.host.Failed(ctx, err)
	}
	return err
}

func (s *Service) Records(ctx context.Context, q kv.HistoryQuery) (page kv.HistoryPage, err error) {
	if err := checkHistoryQuery(&q); err != nil {
		return page, err
	}
	err = s.query(ctx, q.Level, func() error {
		viewer, err := s.viewer(ctx, &q)
		if err != nil {
			return err
		}
		page, err = s.journal.Records(ctx, &q, viewer)
		page.Time = s.machine.Status().Time
		return err
	})
	from, to := q.MinRevision, q.MaxRevision
	if len(q.Revisions) > 0 {
		from = slices.Min(q.Revisions)
		to = slices.Max(q.Revisions)
	}
	s.nameHolders(ctx, page.Gaps, from, to)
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

// viewer checks the permissions for q, and returns the filter that hides the records that the
// caller may not see.
func (s *Service) viewer(ctx context.Context, q *kv.HistoryQuery) (*journal.Viewer, error) {
	caller := s.host.Caller(ctx)
	subject := s.machine.Subject(caller)
	v := &journal.Viewer{Addresses: subject.CheckRight(kv.ManageAuth) == nil}
	if a := kv.AuthorOf(ctx); a != nil {
		v.Author = *a
	}
	if caller != nil {
		v.Author.User = trust.AuthorName(caller)
		v.Created = subject.TokenCreated()
	}
	switch {
	case q.Audit:
		return v, subject.CheckRight(kv.ManageAuth)
	case len(q.Key) > 0:
		return v, subject.CheckKeys(kv.ReadAccess, q.Key, q.End)
	}
	if permitted, err := subject.Prefixes(q.Own); err == nil {
		// Report missing history records only for key prefixes that the caller may access. If it
		// asks for its own changes (q.Own), only prefixes that it may write count.
		v.Scope = func(prefix string) bool {
			if !permitted(prefix) {
				return false
			}
			return !q.Own || prefix != kv.ReservedPrefix
		}
	}
	err := subject.CheckKeys(kv.ReadAccess, []byte{0}, []byte{0})
	if errors.Is(err, kv.ErrPermissionDenied) {
		v.MayRead = func(key []byte) bool { return subject.CheckKeys(kv.ReadAccess, key, nil) == nil }
		err = subject.CheckRight(kv.AnyUser)
	}
	return v, err
}

func (s *Service) RangeAt(ctx context.Context, r kv.PastRange) (res kv.PastRangeResult, err error) {
	if err := s.host.Limits.CheckRange(&kv.Range{Key: r.Key, Limit: int64(r.Limit)}); err != nil {
		return res, err
	}
	if r.Revision < 0 {
		return res, kv.Errorf(kv.InvalidArgument, "invalid revision %d: must not be negative", r.Revision)
	}
	err = s.query(ctx, r.Level, func() error {
		view := s.machine.ViewAs(s.host.Caller(ctx))
		defer view.Close()
		res, err = s.journal.RangeAt(ctx, view, &r)
		return err
	})
	s.nameHolders(ctx, res.Gaps, r.Revision+1, 0)
	return res, err
}

func (s *Service) RevisionAtTime(ctx context.Context, t time.Time) (rev kv.Revision, err error) {
	// A leader whose clock is still wrong confirms its own records. The check comes first, because
	// callers also convert t with this clock if the history is disabled.
	if err := s.host.CheckClock(ctx); err != nil {
		return 0, err
	}
	err = s.query(ctx, kv.Strong, func() error {
		subject := s.machine.Subject(s.host.Caller(ctx))
		permitted, err := subject.Prefixes(false)
		if err == nil {
			rev, err = s.journal.RevisionAtTime(ctx, t, permitted, s.now())
		}
		return err
	})
	if e, ok := errors.AsType[*journal.GapError](err); ok {
		gaps := []kv.HistoryGap{e.Gap}
		s.nameHolders(ctx, gaps, e.Before+1, 0)
		e.Gap = gaps[0]
		return 0, kv.Errorf(kv.OutOfRange, "%w; revision %d is the last known one before this time", e, e.Before)
	}
	return rev, err
}

// CheckAuditBefore is [journal.Journal.CheckAuditBefore]. It checks no rights.
func (s *Service) CheckAuditBefore(ctx context.Context, t time.Time) error {
	return s.query(ctx, kv.Strong, func() error { return s.journal.CheckAuditBefore(ctx, t, s.now()) })
}

func (s *Service) HistoryStatus(ctx context.Context) (out kv.HistoryStatus, err error) {
	err = s.query(ctx, kv.Strong, func() error {
		subject := s.machine.Subject(s.host.Caller(ctx))
		hidden, err := subject.HiddenPrefixes()
		if err != nil {
			return err
		}
		out, err = s.journal.Status()
		if err != nil && !errors.Is(err, kv.ErrHistoryDisabled) {
			return err
		}
		state := s.machine.History()
		status := s.machine.Status()
		out.Header = kv.Header{Revision: status.Revision, Time: status.Time}
		out.HistorySettings = state.HistorySettings
		out.Start = state.Start
		if state.Started != 0 {
			out.Started = time.UnixMilli(state.Started).UTC()
		}
		out.Exclude = slices.DeleteFunc(slices.Clone(out.Exclude), hidden)
		return nil
	})
	return out, err
}

func (s *Service) ChangeHistory(ctx context.Context, c kv.HistoryChange) error {
	if err := s.host.Path.DataBarrier(ctx, kv.Strong); err != nil {
		return err
	}
	if err := s.host.Authorize(ctx, kv.ManageCluster); err != nil {
		return err
	}
	if _, err := machine.ChangedHistory(s.machine.History().HistorySettings, &c); err != nil {
		return err
	}
	_, err := s.host.Path.Write(ctx, func(dst []byte) []byte { return machine.EncodeHistory(dst, &c, time.Now()) })
	if err == nil { // log the change, because lower limits can delete its record in the history
		h := s.machine.History()
		author := cmp.Or(kv.AuthorOf(ctx), new(kv.Author))
		s.host.Log.Info("changed the settings of the history", "enabled", h.Enabled, "max_age", h.MaxAge, "max_bytes", h.MaxBytes,
			"user", trust.AuthorName(s.host.Caller(ctx)), "author", author.Name, "reason", author.Message)
	}
	return err
}

func (s *Service) Purge(ctx context.Context, key, end []byte) (kv.PurgeResult, error) {
	if len(key) == 0 {
		return kv.PurgeResult{}, kv.ErrEmptyKey
	}
	if err := s.host.Path.DataBarrier(ctx, kv.Strong); err != nil {
		return kv.PurgeResult{}, err
	}
	if err := s.host.Authorize(ctx, kv.ManageCluster); err != nil {
		return kv.PurgeResult{}, err
	}
	if !s.machine.History().Enabled {
		return kv.PurgeResult{}, kv.ErrHistoryDisabled
	}
	header, err := s.host.Path.Write(ctx, func(dst []byte) []byte { return machine.EncodePurge(dst, key, end) })
	if err != nil {
		return kv.PurgeResult{}, err
	}
	subject := s.machine.Subject(s.host.Caller(ctx))
	mayRead := subject.CheckKeys(kv.ReadAccess, key, end) == nil // the error would reveal which keys exist
	if mayRead && !s.mayHaveRecords(ctx, &search{Key: key, End: end, Revision: header.Revision}) {
		text := fmt.Sprintf("the history contains no change of %s; no value was purged", machine.DescribeRange(key, end))
		return kv.PurgeResult{}, kv.WithNextStep(&kv.Error{Code: kv.NotFound, Message: text, Err: kv.ErrKeyNotFound},
			"check the spelling; to purge all keys that start with a text, select it as a prefix")
	}
	return kv.PurgeResult{Header: header, Compacted: s.machine.CompactRevision(), Pending: s.awaitPurge(ctx, s.machine.History())}, nil
}
