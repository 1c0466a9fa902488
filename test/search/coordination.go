package search

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/kv"
)

// holder is one acquisition of a lock or a job.
type holder struct {
	// ctx ends when the client learns that it no longer holds the lock.
	ctx   context.Context
	lease kv.LeaseID
	token kv.Revision
}

// lockChecker checks that each lock and each job has one holder at a time, and that each job
// finishes.
type lockChecker struct {
	report *report

	mu      sync.Mutex
	holders map[string][]holder // by the name of the lock or the job
	// The set revoked holds the leases that the test has tried to revoke. The checker ignores their
	// locks, because a client notices a revocation only after a delay.
	revoked  map[kv.LeaseID]bool
	added    []string // the jobs whose creation was acknowledged
	finished map[string]bool
}

func newLockChecker(r *report) *lockChecker {
	l := &lockChecker{report: r}
	l.reset()
	return l
}

// reset begins a new history.
func (l *lockChecker) reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.holders = map[string][]holder{}
	l.revoked = map[kv.LeaseID]bool{}
	l.added = nil
	l.finished = map[string]bool{}
}

func (l *lockChecker) update(change func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change()
}

func (l *lockChecker) holds(h holder) bool { return h.ctx.Err() == nil && !l.revoked[h.lease] }

func (l *lockChecker) acquired(name string, h holder) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.holds(h) {
		return
	}
	for _, earlier := range l.holders[name] {
		if l.holds(earlier) {
			l.report.fail("%s has two holders, with the fencing tokens %d and %d", name, earlier.token, h.token)
		} else if earlier.token >= h.token {
			l.report.fail("the fencing token of %s has gone from %d to %d", name, earlier.token, h.token)
		}
	}
	l.holders[name] = append(l.holders[name], h)
}

// currentLeases returns the leases of the clients that currently hold a lock or a job.
func (l *lockChecker) currentLeases() (leases []kv.LeaseID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(l.holders)) {
		for _, h := range l.holders[name] {
			if l.holds(h) {
				leases = append(leases, h.lease)
			}
		}
	}
	return leases
}

func (l *lockChecker) checkFinished() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, id := range l.added {
		if !l.finished[id] {
			return fmt.Errorf("the job %s has not finished", id)
		}
	}
	return nil
}

// hold simulates work under a lock for a random time, and reports whether the work was completed.
// If the lock is lost first, hold returns false after a random delay, because real work cannot stop
// instantly.
func (c *client) hold(ctx context.Context, name string, l *coord.Lock) bool {
	c.log.Info("HOLDER", "of", name, "client", c.number, "token", l.Token(), "lease", l.Lease().ID())
	c.locks.acquired(name, holder{ctx: l.Context(), lease: l.Lease().ID(), token: l.Token()})
	if sleep(ctx, upTo(c.rng, pick(c.rng, 100*time.Millisecond, 3*time.Second))) {
		return true
	}
	time.Sleep(upTo(c.rng, 500*time.Millisecond))
	return false
}

func (c *client) useLock(ctx context.Context, conn connection) error {
	ctx, cancel := conn.withTimeout(ctx, 20*time.Second)
	defer cancel()
	name := c.prefix + "lock"
	return coord.Do(ctx, conn, name, func(ctx context.Context) error {
		c.report.count("a client has held a lock")
		c.hold(ctx, name, coord.FromContext(ctx))
		return nil
	}, coord.TTL(c.lockTTL))
}

func (w *workload) queue(s kv.Store) *coord.Queue {
	return coord.NewQueue(s, w.prefix+"queue", coord.TTL(w.lockTTL), coord.Logger(w.log), coord.RetryDelay(0, 0))
}

func (c *client) addJob(ctx context.Context, conn connection) error {
	sleep(ctx, upTo(c.rng, 2*time.Second))
	c.adding.Store(true) // before the look at finishing, so that checkQueue misses no job
	defer c.adding.Store(false)
	if ctx.Err() != nil || c.finishing.Load() {
		return nil
	}
	ctx, cancel := conn.withTimeout(ctx, requestTimeout)
	defer cancel()
	id := fmt.Sprintf("job%d", c.values.Add(1))
	_, err := c.queue(conn).AddWithID(ctx, id, nil, 0)
	if err == nil {
		c.locks.update(func() { c.locks.added = append(c.locks.added, id) })
	}
	return err
}

var errUnfinished = errors.New("the worker has not finished the job")

func (c *client) work(ctx context.Context, conn connection) error {
	ctx, cancel := conn.withTimeout(ctx, 30*time.Second)
	defer cancel()
	return c.queue(conn).Work(ctx, func(ctx context.Context, j *coord.Job) error {
		if !c.hold(ctx, j.ID, j.Lock()) || c.rng.IntN(8) == 0 {
			return errUnfinished
		}
		c.report.count("a worker has finished a job")
		c.locks.update(func() { c.locks.finished[j.ID] = true })
		return nil
	})
}

// checkQueue returns nil if the workers have finished and deleted all jobs.
func (w *workload) checkQueue(s kv.Store) error {
	if w.adding.Load() {
		return errors.New("the producer still adds a job")
	}
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	if empty, err := w.queue(s).IsEmpty(ctx); !empty {
		return errors.Join(errors.New("the queue still has jobs"), err)
	}
	return w.locks.checkFinished()
}

// revokeLease revokes the lease of a random client that holds a lock or a queue job, like 'concord
// lease revoke'.
func revokeLease(a *action) {
	a.command("revoke-lease", a.target, func(ctx context.Context, n *member.Node) error {
		var leases []kv.LeaseID
		err := await(3*time.Second, func() error {
			leases = a.locks.currentLeases()
			if len(leases) == 0 {
				return errors.New("no client holds a lock or a job")
			}
			return nil
		})
		if err != nil {
			return err
		}
		lease := pick(a.rng, leases...)
		a.locks.update(func() { a.locks.revoked[lease] = true })
		_, err = n.Revoke(ctx, lease)
		return err
	})
}
