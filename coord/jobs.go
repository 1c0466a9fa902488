package coord

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/kv"
)

// Queue is a queue of jobs. Only one worker at a time receives each job. If the worker crashes or
// loses its lease, another worker receives the job. A job can therefore run more than once: use the
// fencing token of [Job.Lock] for writes that must happen only once.
//
// Workers receive the jobs of one producer in the order in which the producer added them. For jobs
// of different producers, the order depends on the clocks of their hosts. Workers that ask at the
// same time can receive jobs out of order. The methods of a Queue are safe for concurrent use.
type Queue struct {
	store kv.Store
	name  string
	opts  options

	foreignKey sync.Once // logs the first key that [OnlyAddedJobs] excludes
	claims     *SharedClaims
	contention atomic.Pointer[recentContention]
}

// NewQueue returns the queue with the given name. The options [TTL], [RetryDelay], [MaxAttempts],
// [OnlyAddedJobs] and [Logger] have an effect. The TTL determines how long a job of a crashed
// worker waits until another worker receives it.
func NewQueue(s kv.Store, name string, opts ...Option) *Queue {
	return &Queue{store: s, name: name, opts: newOptions(opts), claims: new(SharedClaims)}
}

// Job is a job that this process must execute. Call [Job.Done] or [Job.Return] at its end.
type Job struct {
	// ID identifies the job. It does not change when the job is delivered again.
	ID   string
	Data []byte
	// Attempt counts how often a worker has received the job, including this time.
	//
	// Stopping [Queue.Work] interrupts the running attempt. With the option [RetryDelay] or
	// [MaxAttempts], the interrupted attempt is not counted.
	Attempt int64

	queue *Queue
	entry string
	lock  *Lock
	lease kv.LeaseID
	// workerKey is the key that records which job the worker is running; see [Proxy.workerKey]. It
	// is nil unless the job was claimed through a [Proxy].
	workerKey []byte
	// abandoned is true if the previous worker has neither finished nor returned the job.
	abandoned bool
	// endWork cancels the context that [Queue.Work] has passed to the function that executes the
	// job. It is nil if the job does not run in Work.
	endWork context.CancelFunc
}

// Add adds a job and returns its ID. If the error matches [kv.ErrUnavailable], the job may or may
// not have been added.
func (q *Queue) Add(ctx context.Context, data []byte) (id string, err error) {
	if err := q.opts.check(q.name); err != nil {
		return "", err
	}
	id = rand.Text()
	_, err = q.AddWithID(ctx, id, data, 0)
	return id, err
}

// DefaultRemember is the time for which the command line and the HTTP API remember the ID of a job;
// see [Queue.AddWithID].
const DefaultRemember = 24 * time.Hour

// AddWithID adds a job with an ID of at most [MaxJobID] bytes. The parameter remember is how long
// the queue remembers the ID. During this time, further calls with the same ID add nothing and
// return false, even if the job is already done. A call can therefore be repeated after any error.
// If remember is 0, the call neither checks nor remembers the ID. With an etcd server, remember
// must be 0.
func (q *Queue) AddWithID(ctx context.Context, id string, data []byte, remember time.Duration) (added bool, err error) {
	if err := cmp.Or(q.opts.check(q.name), checkJobID(id)); err != nil {
		return false, err
	}
	entry := queuekey.NewEntry(time.Now(), id, 0)
	t := kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: []byte(q.name + queuekey.Jobs + entry), Value: data}}}
	if remember != 0 {
		key := []byte(queuekey.IDKey(q.name, id))
		t.Compare = []kv.Compare{{Key: key, Target: kv.CompareCreate}}
		t.Success = append(t.Success, kv.Op{Kind: kv.OpPut, Key: key, TTL: remember})
	}
	res, err := q.store.Txn(ctx, t)
	return res.Succeeded, err
}

// Len returns the number of jobs in the queue, including running and delayed jobs, but no dead
// letters. It reads the keys of all jobs.
func (q *Queue) Len(ctx context.Context) (int64, error) { return q.count(ctx, math.MaxInt64) }

// IsEmpty reports whether [Queue.Len] is 0. It reads only the first keys of a long queue.
func (q *Queue) IsEmpty(ctx context.Context) (bool, error) {
	n, err := q.count(ctx, 1)
	return n == 0 && err == nil, err
}

// count returns the number of jobs in the queue. It may stop counting when it has reached the given
// threshold.
func (q *Queue) count(ctx context.Context, enough int64) (n int64, _ error) {
	r := pager.Prefix(q.name + queuekey.Jobs)
	r.KeysOnly = true
	for page, err := range pager.Pages(ctx, q.store, r) {
		if err != nil {
			return 0, err
		}
		for i := range page.KVs {
			if q.isJob(ctx, &page.KVs[i]) {
				n++
			}
		}
		if n >= enough {
			break
		}
	}
	return n, nil
}

// Work calls the function do for one job after another, until ctx ends. If the function returns
// nil, the job is deleted. Otherwise the error is logged, and the job moves to the end of the
// queue; see [RetryDelay] and [MaxAttempts]. A failure after the end of ctx does not count towards
// MaxAttempts. The context that the function receives ends when ctx ends. It also ends before
// another worker can receive the job.
//
// Work returns the error of ctx, or an error after which a retry cannot succeed. Work continues at
// the memory limit of the members. While it cannot receive jobs, for example because a disk is
// full, it tries again, and logs the error every ten minutes.
func (q *Queue) Work(ctx context.Context, do func(context.Context, *Job) error) error {
	pause := retry.Backoff{First: retryPause, Store: q.store}
	failures := &retry.FailureLog{
		Log: q.opts.log, Failing: "cannot receive a job; retrying", Recovered: "can receive jobs again", Attrs: []any{"queue", q.name},
	}
	for {
		j, err := q.nextForWork(ctx, failures)
		switch {
		case err == nil:
			failures.Record(nil)
			pause.Reset()
			err = j.run(ctx, do)
			if err != nil && ctx.Err() == nil {
				q.opts.log.WarnContext(ctx, "cannot finish a job; unfinished jobs stay in the queue", "queue", q.name, "err", err)
			}
		case !retry.TemporaryOrFull(err) && !errors.Is(err, ErrLost):
			return err
		case ctx.Err() == nil:
			failures.Record(err)
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			pause.Wait(ctx)
		}
	}
}

// nextForWork is like [Queue.Next], but records the end of a failure even if no job arrives. The
// failure has ended if the call has waited for a TTL without an error, and the queue can be read.
func (q *Queue) nextForWork(ctx context.Context, failures *retry.FailureLog) (*Job, error) {
	if !failures.IsFailing() {
		return q.Next(ctx)
	}
	var probing sync.WaitGroup
	defer probing.Wait()
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	probing.Go(func() {
		for failures.IsFailing() && retry.Sleep(waiting, DefaultTTL) {
			if _, err := q.IsEmpty(waiting); err == nil {
				failures.Record(nil)
			}
		}
	})
	return q.Next(ctx)
}

// run calls do and deletes or returns the job.
func (j *Job) run(ctx context.Context, do func(context.Context, *Job) error) error {
	defer func() { _ = j.lock.Release(ctx) }() // also after a panic; if this fails, the lease expires
	work, cancel := joined(context.WithValue(ctx, lockInContext{}, j.lock), j.lock.ctx)
	defer cancel()
	j.endWork = cancel
	if ctx.Err() != nil {
		return j.Interrupt(ctx)
	}
	err := do(work, j)
	// Allow cleanupTimeout for marking the job as done or failed, even after ctx has ended. If the
	// job stayed unmarked, the queue would assume that this worker has crashed.
	ending, endGrace := retry.WithGrace(ctx, cleanupTimeout)
	defer endGrace()
	if err != nil {
		return j.fail(ending, err, ctx.Err() != nil)
	}
	err = j.Done(ending)
	if err != nil && ctx.Err() != nil { // while ctx has not ended, Work logs the error
		j.queue.opts.log.WarnContext(ctx, "cannot delete a finished job; it can run again", "queue", j.queue.name, "job", j.ID, "err", err)
	}
	return err
}

// Lock returns the lock that this worker holds on the job. The context of the lock ends before
// another worker can receive the job. [Fenced] rejects writes after the lock is lost. Each time the
// job is delivered again, its lock has a higher fencing token.
func (j *Job) Lock() *Lock { return j.lock }
