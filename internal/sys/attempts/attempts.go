// Package attempts finds the background tasks of a member that keep failing. Each task calls
// [Record] after each attempt to do its work, and 'concord doctor' reports the tasks that keep
// failing.
package attempts

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

// A task counts as failing after minFailures consecutive failed attempts that span at least
// minDuration. minDuration is longer than a Raft election, so an election alone does not make a
// task count as failing.
const (
	minFailures = 2
	minDuration = 10 * time.Second
)

// warnInterval is the minimum time between two log messages about failures of the same task.
const warnInterval = time.Minute

// Failure describes the failures of a task since its last success.
type Failure struct {
	Task        string
	Count       int
	First, Last time.Time
	Err         error // of the last round
	warned      time.Time
}

func (f *Failure) lasts() bool { return f.Count >= minFailures && f.Last.Sub(f.First) >= minDuration }

// Tracker contains the failures of the tasks of one member. It is safe for concurrent use.
type Tracker struct {
	log *slog.Logger

	mu       sync.Mutex
	failures map[string]Failure
}

// New returns a Tracker that logs a warning about each task that keeps failing.
func New(log *slog.Logger) *Tracker { return &Tracker{log: log, failures: map[string]Failure{}} }

type key struct{}

// NewContext returns a context that carries t. Tasks that run with this context report their
// attempts to t.
func NewContext(ctx context.Context, t *Tracker) context.Context {
	return context.WithValue(ctx, key{}, t)
}

// Record calls [Tracker.Record] on the Tracker of ctx. It does nothing if ctx has none.
func Record(ctx context.Context, task string, err error) {
	if t, ok := ctx.Value(key{}).(*Tracker); ok {
		t.Record(task, err)
	}
}

// Record stores the result of one attempt of a task. A task must also pass nil if it had nothing to
// do, for example because its member is no longer the leader. task is the name that operators see,
// such as "compaction".
func (t *Tracker) Record(task string, err error) {
	f, warns := t.update(task, err)
	if warns {
		t.log.Warn("a background task keeps failing", "task", task, "failures", f.Count, "error", err)
	}
}

func (t *Tracker) update(task string, err error) (f Failure, warns bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err == nil || hasOtherCause(err) {
		delete(t.failures, task)
		return f, false
	}
	f = t.failures[task]
	f.Task, f.Err, f.Last = task, err, time.Now()
	if f.Count == 0 {
		f.First = f.Last
	}
	f.Count++
	warns = f.lasts() && f.Last.Sub(f.warned) >= warnInterval
	if warns {
		f.warned = f.Last
	}
	t.failures[task] = f
	return f, warns
}

// hasOtherCause reports whether err is caused by a shutdown, or by a problem that 'concord doctor'
// reports separately: a missing leader or a full disk.
func hasOtherCause(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, kv.ErrNoLeader) || errors.Is(err, kv.ErrNotLeader) || vfs.IsNoSpace(err)
}

// Failing returns the tasks that keep failing, sorted by name.
func (t *Tracker) Failing() (all []Failure) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, f := range t.failures {
		if f.lasts() {
			all = append(all, f)
		}
	}
	slices.SortFunc(all, func(a, b Failure) int { return cmp.Compare(a.Task, b.Task) })
	return all
}
