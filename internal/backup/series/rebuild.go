package series

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/backup/archive"
	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/kv"
)

// Reader rebuilds past states of a cluster from the full backups and uploaded log entries in
// Series, which must not be empty.
type Reader struct {
	Store  destination.Store
	Series *Series
	Keys   archive.Identities
	// Progress, if not nil, receives a copy of all bytes that are read from the destination, for a
	// progress display.
	Progress io.Writer
}

// Rebuilt is a past state of the cluster that a [Reader] has rebuilt from backups. The caller must
// close it.
type Rebuilt struct {
	*backup.State
	Time time.Time
	// UnknownUntil is set if the rebuilt state may lack writes from before the requested time. The
	// backups show only that these writes happened sometime between Rebuilt.Time and UnknownUntil.
	// It is normally zero.
	UnknownUntil time.Time
	// Ambiguous is true if the clock of a member was wrong, with the result that more than one
	// state matches the requested time.
	Ambiguous bool
	// Skipped contains an error for each newer full backup that could not be loaded. The state was
	// instead rebuilt from an older backup and the log entries after it.
	Skipped []error
	// Locked is the number of older full backups that [Reader.Verify] has skipped. A backup is
	// skipped if Reader.Keys cannot decrypt it, or cannot decrypt the log entries after it.
	Locked int
}

// LimitError means that a state cannot be restored.
type LimitError struct {
	Cause error
	// Last is the nearest restorable time at or before the requested time. It is zero if there is
	// none.
	Last time.Time
	// First is the earliest time that can be restored. It is set only if the requested time is too
	// early; Last is then zero.
	First time.Time

	newestIntact bool // a verification has found damage, but the newest state can be restored
}

// Unwrap returns the cause.
func (e *LimitError) Unwrap() error { return e.Cause }

func (e *LimitError) Error() string {
	switch {
	case e.newestIntact:
		return fmt.Sprintf("%v; the newest state, of %s, can still be restored", e.Cause, e.Time())
	case !e.Last.IsZero():
		return fmt.Sprintf("%v; the last time that can be restored is %s", e.Cause, e.Time())
	case !e.First.IsZero():
		return fmt.Sprintf("%v; the first time that can be restored is %s", e.Cause, e.Time())
	}
	return e.Cause.Error() + "; no earlier time can be restored"
}

// Time formats Last, or First if Last is zero, with milliseconds and in the local time zone. The
// result is empty if both are zero.
func (e *LimitError) Time() string {
	for _, t := range []time.Time{e.Last, e.First} {
		if !t.IsZero() {
			return t.Local().Format("2006-01-02T15:04:05.000Z07:00")
		}
	}
	return ""
}

// tooEarly returns the error for a request to restore a state that is older than the first full
// backup.
func (r *Reader) tooEarly(cause string) error {
	limit := &LimitError{Cause: errors.New(cause)}
	if len(r.Series.Fulls) > 0 {
		limit.First = r.Series.Fulls[0].To
	}
	return limit
}

var errMisplaced = errors.New("its content belongs to another name")

// tolerance is how far past the end of a backup the requested restore time may be. It lets users
// round the time up to a whole second.
const tolerance = time.Second

// Rebuild returns the last state at or before the time at, or the newest state if at is zero. While
// it applies log entries, it verifies the state hash at each [Mark].
func (r *Reader) Rebuild(ctx context.Context, at time.Time) (*Rebuilt, error) {
	target, ok := r.target(ctx, at)
	if !ok {
		return nil, r.tooEarly("all backups are newer than this time")
	}
	stop, failure := r.findStop(ctx, target, at)
	if errors.Is(failure, ErrUnreadable) {
		return nil, failure
	}
	var skipped []error
	for _, base := range slices.Backward(r.Series.Fulls) {
		// The full backup base is too late if its timestamp is after the requested time. Its
		// timestamp does not matter if base ends before the log index target.First, because all its
		// entries are then needed.
		tooLate := base.Last >= target.First && !at.IsZero() && base.To.After(at)
		if base.Last > stop.Index || tooLate {
			continue
		}
		b, err := r.load(ctx, base)
		if errors.Is(err, ErrUnreadable) || errors.Is(err, archive.ErrNoIdentity) {
			return nil, err
		}
		if err != nil {
			skipped = append(skipped, err)
			continue
		}
		err = r.advance(ctx, b, base, stop)
		if err == nil && failure == nil {
			b.Skipped = skipped
			b.Time = stop.Time
			b.UnknownUntil = r.unknownUntil(ctx, target.Object, stop, at)
			b.Ambiguous = target.ambiguous
			return b, nil
		}
		b.Close()
		if errors.Is(err, ErrUnreadable) {
			return nil, err
		}
		return nil, &LimitError{Cause: firstError(append(skipped, err, failure)), Last: b.Time}
	}
	switch {
	case len(skipped) == 0:
		return nil, r.tooEarly("there is no full backup before the uploaded log entries")
	case errors.Is(skipped[0], archive.ErrWrongIdentity):
		return nil, skipped[0]
	}
	return nil, &LimitError{Cause: skipped[0]}
}

// NewestReadable rebuilds the newest cluster state that the readable backups allow, or returns nil.
// If it had to fall back to an older state, it returns both that state and an error.
func (r Reader) NewestReadable(ctx context.Context) (_ *Rebuilt, first error) {
	for !r.Series.Empty() {
		b, err := r.Rebuild(ctx, time.Time{})
		first = cmp.Or(first, err)
		if limit, ok := errors.AsType[*LimitError](err); ok && !limit.Last.IsZero() {
			b, err = r.Rebuild(ctx, limit.Last)
		}
		if err == nil {
			return b, first
		}
		// The rebuild may have failed because a decryption key is missing. Try again without the
		// backups that are encrypted with the same keys as the newest full backup.
		rest := *r.Series
		failedKeys := rest.Newest().Keys
		if len(rest.Fulls) > 0 {
			failedKeys = rest.Fulls[len(rest.Fulls)-1].Keys
		}
		sameKeys := func(o Object) bool { return o.Keys == failedKeys }
		rest.Fulls = slices.DeleteFunc(slices.Clone(rest.Fulls), sameKeys)
		rest.Logs = slices.DeleteFunc(slices.Clone(rest.Logs), sameKeys)
		r.Series = &rest
	}
	return nil, first
}

func firstError(errs []error) error {
	return errs[slices.IndexFunc(errs, func(err error) bool { return err != nil })]
}

// findStop returns the log position at which a restore to the given time must stop. If it fails, it
// returns its best estimate of the position along with the error.
func (r *Reader) findStop(ctx context.Context, target moment, at time.Time) (stop Mark, err error) {
	stop = Mark{Index: target.Last, Time: target.To}
	// A log backup lists several restore points, so pick the last one up to the requested time. A
	// full backup lists none, so stop keeps a state hash of 0.
	if !target.Full {
		var marks []Mark
		marks, err = r.marks(ctx, target.Object)
		for _, m := range marks {
			reached := m.Index <= target.index && !m.Time.After(at)
			if at.IsZero() || reached {
				stop = m
			}
		}
	}
	if err != nil || at.Sub(target.To) <= tolerance || target.Last == r.Series.Newest().Last {
		return stop, err
	}
	if r.wasUnchangedUntil(at, target.Last) {
		return stop, nil
	}
	// Check that the log entry after target.Last was backed up too. The backup file ends before the
	// requested time, so without that entry the restore could silently miss a write.
	logs := r.Series.chain().follow(target.Object, target.Last+1)
	if len(logs) == 0 || logs[len(logs)-1].Last == target.Last {
		return stop, r.gap(target.Last)
	}
	return stop, nil
}

// wasUnchangedUntil reports whether a full backup proves that the log still ended with index at the
// time at. A backup proves nothing if a later state has an earlier time: its clock was ahead.
func (r *Reader) wasUnchangedUntil(at time.Time, index uint64) bool {
	all := slices.Concat(r.Series.Fulls, r.Series.Logs)
	for _, full := range r.Series.Fulls {
		if full.Last != index || full.To.Before(at) {
			continue
		}
		contradicts := func(o Object) bool { return o.Last > index && o.To.Before(full.To) }
		if !slices.ContainsFunc(all, contradicts) {
			return true
		}
	}
	return false
}

func (r *Reader) marks(ctx context.Context, upload Object) (marks []Mark, err error) {
	err = r.read(upload, r.opener(ctx, upload), func(content io.Reader) error {
		log, err := newLogReader(content, upload)
		if err == nil {
			marks = log.marks
		}
		return err
	})
	return marks, err
}

// maxMarkAge is the maximum time between a [Mark] (a restore point) and the time that the user
// wants to restore. With an older Mark, the restore may be inexact. Members normally record a Mark
// every second.
const maxMarkAge = 2 * time.Second

// unknownUntil checks whether the requested time lies in a period whose changes have no exact
// timestamps. It returns the end of that period, or zero if there is none.
//
// Such a period occurs, for example, while the member that makes the backups is disconnected.
func (r *Reader) unknownUntil(ctx context.Context, target Object, stop Mark, at time.Time) time.Time {
	if at.IsZero() || at.Sub(stop.Time) <= maxMarkAge {
		return time.Time{}
	}
	// Find the earliest backed-up state after the requested time. Compare times instead of relying
	// on the log order, because a member's clock may have been ahead.
	var next moment
	for _, m := range r.timeline(ctx, r.Series.Chain(target), at) {
		if m.index < stop.Index || !m.time.After(at) {
			continue
		}
		if next.time.IsZero() || m.time.Before(next.time) {
			next = m
		}
	}
	if next.time.IsZero() || next.index == stop.Index {
		return time.Time{}
	}
	marks, _ := r.marks(ctx, next.Object) // the state does not need this upload
	endsIdleTime := slices.ContainsFunc(marks, func(m Mark) bool { return m.Index == stop.Index && m.Time.Equal(next.time) })
	if endsIdleTime {
		return time.Time{}
	}
	return next.time
}

func (r *Reader) gap(index uint64) error {
	return fmt.Errorf("the backups in %v have a gap: the log entries after index %d are missing", r.Store, index)
}

func (r *Reader) load(ctx context.Context, base Object) (*Rebuilt, error) {
	b := &Rebuilt{Time: base.To}
	return b, r.read(base, r.opener(ctx, base), func(content io.Reader) (err error) {
		b.State, err = backup.Load(content)
		if err != nil {
			return backup.Reason(err)
		}
		if cluster := kv.ClusterID(b.From.Cluster); cluster != base.Cluster {
			b.Close()
			return fmt.Errorf("%w: the directory of its cluster must be named %v", errMisplaced, cluster)
		}
		if b.From.Index != base.Last {
			b.Close()
			return errMisplaced
		}
		return nil
	})
}

// advance replays backed-up log entries up to stop.Index, and verifies the state hashes on the way.
// Even after an error, b.Time is the time of the last verified state.
func (r *Reader) advance(ctx context.Context, b *Rebuilt, base Object, stop Mark) error {
	if err := r.replay(ctx, b, r.Series.chain().follow(base, stop.Index), stop.Index); err != nil {
		return err
	}
	if index, _ := b.Hash(); index < stop.Index {
		return r.gap(index)
	}
	if stop.Hash == 0 {
		return nil
	}
	return b.compare(stop)
}

func (r *Reader) replay(ctx context.Context, b *Rebuilt, logs []Object, last uint64) error {
	for o, open := range r.prefetch(ctx, logs) {
		if err := r.read(o, open, func(content io.Reader) error { return b.applyLog(content, o, last) }); err != nil {
			return err
		}
	}
	return nil
}

// applyLog applies the log entries in the uploaded object o to b, up to the log index last. It
// skips the entries that b has already applied.
func (b *Rebuilt) applyLog(content io.Reader, o Object, last uint64) error {
	log, err := newLogReader(content, o)
	if err != nil {
		return err
	}
	applied, _ := b.Hash()
	for _, m := range log.marks {
		for log.next <= min(m.Index, last) {
			e, err := log.entry()
			if err == nil && e.Index > applied {
				err = b.Apply(e)
			}
			if err != nil {
				return err
			}
		}
		if m.Index > last {
			return nil
		}
		if m.Index >= applied {
			if err := b.compare(m); err != nil {
				return err
			}
			b.Time = m.Time
		}
	}
	// If the caller needs the entries only up to a given index, do not verify the rest of the file.
	// A restore must succeed even if the file is damaged after that index; see [LimitError].
	if last < noLimit {
		return nil
	}
	return log.end()
}

func (b *Rebuilt) compare(m Mark) error {
	if index, hash := b.Hash(); index != m.Index || hash != m.Hash {
		return fmt.Errorf("the rebuilt state has the hash %x at index %d, but the cluster had the hash %x at index %d",
			hash, index, m.Hash, m.Index)
	}
	return nil
}
