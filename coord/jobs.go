package coord

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"math"
	random "math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/kv"
)

// Queue is a queue of jobs. Only one worker at a time receives each job. If the worker crashes or loses
// its lease, another worker receives the job. A job can therefore run more than once: use the fencing
// token of [Job.Lock] for writes that must happen only once.
//
// Workers receive the jobs of one producer in the order in which the producer added them. For jobs of
// different producers, the order depends on the clocks of their hosts. The methods of a Queue are safe for concurrent use.
type Queue struct {
	store kv.Store
	name  string
	opts  options

	foreignKey sync.Once // logs the first key that [OnlyAddedJobs] excludes
}

// NewQueue returns the queue with the given name. The options [TTL], [RetryDelay], [MaxAttempts], [OnlyAddedJobs] and [Logger]
// have an effect. The TTL determines how long a job of a crashed worker waits until another worker receives it.
func NewQueue(s kv.Store, name string, opts ...Option) *Queue {
	return &Queue{store: s, name: name, opts: newOptions(opts)}
}

// Job is a job that this process must execute. Call [Job.Done] or [Job.Return] at its end.
type Job struct {
	// ID identifies the job. It does not change when the job is delivered again.
	ID   string
	Data []byte
	// Attempt is the number of deliveries of the job, including this one. With [RetryDelay] or [MaxAttempts], it omits
	// the deliveries that failed because [Queue.Work] was stopped.
	Attempt int64

	queue *Queue
	entry string
	lock  *Lock
	lease kv.LeaseID
	// workerKey is the key in which a [Proxy] records which job its lease has claimed. It is nil for jobs that were not claimed
	// through a Proxy.
	workerKey []byte
	// abandoned is true if the previous worker has neither finished nor returned the job.
	abandoned bool
	// endWork cancels the context that [Queue.Work] has passed to the function that executes the job. It is nil if the job does not
	// run in Work.
	endWork context.CancelFunc
}

// Add adds a job and returns its ID. If the error matches [kv.ErrUnavailable], the job may or may not
// have been added.
func (q *Queue) Add(ctx context.Context, data []byte) (id string, err error) {
	if err := q.opts.check(q.name); err != nil {
		return "", err
	}
	id = rand.Text()
	_, err = q.AddWithID(ctx, id, data, 0)
	return id, err
}

// DefaultRemember is the time for which the command line and the HTTP API remember the ID of a job; see [Queue.AddWithID].
const DefaultRemember = 24 * time.Hour

// AddWithID adds a job with an ID of at most [MaxJobID] bytes. The parameter remember is how long the queue remembers the ID. During
// this time, further calls with the same ID add nothing and return false, even if the job is already done. A call can therefore be
// repeated after any error. If remember is 0, the call neither checks nor remembers the ID. With an etcd server, remember must be 0.
func (q *Queue) AddWithID(ctx context.Context, id string, data []byte, remember time.Duration) (added bool, err error) {
	if err := cmp.Or(q.opts.check(q.name), checkJobID(id)); err != nil {
		return false, err
	}
	t := kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: []byte(q.name + queuekey.Jobs + queuekey.NewEntry(time.Now(), id, 0)), Value: data}}}
	if remember != 0 {
		key := []byte(queuekey.IDKey(q.name, id))
		t.Compare = []kv.Compare{{Key: key, Target: kv.CompareCreate}}
		t.Success = append(t.Success, kv.Op{Kind: kv.OpPut, Key: key, TTL: remember})
	}
	res, err := q.store.Txn(ctx, t)
	return res.Succeeded, err
}

// Len returns the number of jobs in the queue, including running and delayed jobs, but no dead letters. It reads the
// keys of all jobs.
func (q *Queue) Len(ctx context.Context) (int64, error) { return q.count(ctx, math.MaxInt64) }

// IsEmpty reports whether [Queue.Len] is 0. It reads only the first keys of a long queue.
func (q *Queue) IsEmpty(ctx context.Context) (bool, error) {
	n, err := q.count(ctx, 1)
	return n == 0 && err == nil, err
}

// count returns the number of jobs. It reads the keys page by page, and stops early once it has counted at least as many jobs as the
// last parameter specifies.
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
// MaxAttempts. The context that the function receives ends when ctx ends. It also ends before another
// worker can receive the job.
//
// Work returns the error of ctx, or an error after which a retry cannot succeed. Work continues at
// the memory limit of the members. While a disk is full, it logs the error and tries again.
func (q *Queue) Work(ctx context.Context, do func(context.Context, *Job) error) error {
	pause := retry.Backoff{First: retryPause}
	for {
		j, err := q.Next(ctx)
		if err == nil {
			pause.Reset()
			err = j.run(ctx, do)
		} else if !retry.TemporaryOrFull(err) && !errors.Is(err, ErrLost) {
			return err
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			q.opts.log.WarnContext(ctx, "cannot receive or finish a job; unfinished jobs stay in the queue", "queue", q.name, "err", err)
			pause.Wait(ctx)
		}
	}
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
	ending, endGrace := retry.WithGrace(ctx, cleanupTimeout) // a job whose end is not stored counts as a crash
	defer endGrace()
	if err != nil {
		return j.fail(ending, err, ctx.Err() != nil)
	}
	if err = j.Done(ending); err != nil && ctx.Err() != nil { // otherwise Work logs the error
		j.queue.opts.log.WarnContext(ctx, "cannot delete a finished job; it can run again", "queue", j.queue.name, "job", j.ID, "err", err)
	}
	return err
}

// Next waits for a job. ctx limits only the wait.
func (q *Queue) Next(ctx context.Context) (*Job, error) {
	if err := q.opts.check(q.name); err != nil {
		return nil, err
	}
	return throughOutages(ctx, &q.opts, q.name, func() (*Job, error) { return q.next(ctx) })
}

func (q *Queue) next(ctx context.Context) (*Job, error) {
	if j, _, err := q.claim(retry.Paced(ctx), q.tryClaim); j != nil || err != nil {
		return j, err
	}
	// Idle workers wait for a lock, and only its holder watches the queue. A new job therefore
	// wakes only one worker. If the holder crashes, the others wait for the TTL of this lock.
	l, err := Acquire(ctx, q.store, q.name+queuekey.Waiting, TTL(min(q.opts.ttl, DefaultTTL)))
	if errors.Is(err, kv.ErrQuotaExceeded) { // a quota limits the number of waiters
		return q.waitJob(ctx)
	} else if err != nil {
		return nil, err
	}
	defer func() { _ = l.Release(ctx) }() // if this fails, the lease expires
	ctx, cancel := joined(ctx, l.ctx)
	defer cancel()
	return q.waitJob(ctx)
}

// waitJob watches the queue until it has claimed a job.
func (q *Queue) waitJob(ctx context.Context) (j *Job, err error) {
	err = retry.Do(ctx, backoff(), func() error {
		for {
			var at kv.Revision
			var err error
			if j, at, err = q.claim(retry.Paced(ctx), q.tryClaim); j != nil || err != nil {
				return err
			}
			if err := q.waitChange(ctx, at); err != nil {
				return err
			}
		}
	})
	return j, err
}

// A search for an available job reads claimPage keys at first, and doubles the page size up to maxClaimPage, because it may have to
// skip many delayed jobs.
const claimPage, maxClaimPage = 64, 4096

// claim claims an available job. If no job is available, it returns nil and the revision after
// which the caller must watch for new jobs.
func (q *Queue) claim(ctx context.Context, try func(context.Context, string) (*Job, error)) (j *Job, at kv.Revision, err error) {
	jobs, claims := []byte(q.name+queuekey.Jobs), []byte(q.name+queuekey.Claims)
	from, limit := "", int64(claimPage)
	page := func(prefix []byte) kv.Op {
		r := kv.Range{Key: slices.Concat(prefix, []byte(from)), End: kv.Prefix(prefix), Limit: limit, KeysOnly: true, NoCount: true}
		return kv.Op{Kind: kv.OpRange, Range: &r}
	}
	for {
		res, err := q.store.Txn(ctx, kv.Txn{Success: []kv.Op{page(jobs), page(claims)}})
		if err != nil {
			return nil, 0, err
		}
		if at == 0 {
			at = res.Revision
		}
		free, next := q.unclaimed(ctx, res.Ops[0].Range, res.Ops[1].Range)
		conflicts := 0
		for i := 0; i < len(free); i++ {
			if j, err := try(ctx, free[i]); j != nil || err != nil {
				return j, 0, err
			}
			conflicts++ // skip some jobs, so that the workers do not all try the same one
			i += random.N(min(conflicts, claimPage/4))
		}
		switch {
		case conflicts > 0: // read again from the start, because jobs were skipped
			from, limit, at = "", claimPage, 0
		case next == "":
			return nil, at, nil
		default:
			from, limit = next, min(2*limit, maxClaimPage)
		}
	}
}

// unclaimed finds the jobs that no worker has claimed, and returns the last parts of their keys. jobs is one page of the queue's job keys,
// and claims is one page of the keys with which workers claim jobs; both pages start at the same job. next is the last part of the key at
// which the next pages start, or "" at the end of the queue.
func (q *Queue) unclaimed(ctx context.Context, jobs, claims *kv.RangeResult) (free []string, next string) {
	jobPrefix, claimPrefix := len(q.name)+len(queuekey.Jobs), len(q.name)+len(queuekey.Claims)
	claimed, lastClaim := map[string]bool{}, ""
	for _, k := range claims.KVs {
		lastClaim = string(k.Key[claimPrefix:])
		claimed[lastClaim] = true
	}
	for _, k := range jobs.KVs {
		entry := string(k.Key[jobPrefix:])
		if claims.More && entry > lastClaim { // the page of claims ends earlier if a client has deleted claimed jobs
			return free, entry
		}
		if !claimed[entry] && q.isJob(ctx, &k) {
			free = append(free, entry)
		}
		if parent, _, nested := strings.Cut(entry, "/"); jobs.More && nested { // skip the other keys of a nested queue
			next = string(kv.Prefix([]byte(parent + "/")))
		} else if jobs.More {
			next = entry + "\x00"
		}
	}
	return free, next
}

// claimGrace is how long a stopping worker still waits for the response to its request to claim a job. It waits because a job that is
// claimed and then abandoned counts as a failed attempt, as after a crash.
const claimGrace = time.Second

// tryClaim claims a job. It returns nil if another worker has claimed or finished the job, or if the
// job has no attempt left.
func (q *Queue) tryClaim(ctx context.Context, entry string) (*Job, error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	o := q.opts
	o.lease = nil
	l, err := newLock(ctx, q.store, &o, func(kv.LeaseID) string { return q.name + queuekey.Claims + entry })
	if err != nil {
		return nil, err
	}
	j := &Job{queue: q, entry: entry, lock: l, lease: l.lease.id}
	claiming, cancel := retry.WithGrace(ctx, claimGrace)
	defer cancel()
	err = l.create(claiming, func() error { return j.claim(claiming) })
	if err != nil || l.place.created == 0 {
		_ = l.Release(ctx) // if this fails, the lease expires
		return nil, err
	}
	j, err = j.unlessExhausted(claiming)
	if j != nil {
		l.startGuard()
	}
	return j, err
}

// unlessExhausted returns j, a job that was just claimed, if it has an attempt left. Otherwise it makes the job a dead letter and
// returns nil.
func (j *Job) unlessExhausted(ctx context.Context) (*Job, error) {
	if !j.abandoned || !j.queue.opts.retries.isLast(j.Attempt-1) {
		return j, nil
	}
	var more []kv.Op
	if j.workerKey != nil { // the lease may claim another job
		more = []kv.Op{{Kind: kv.OpDelete, Key: j.workerKey}}
	}
	return nil, j.moveToDead(ctx, j.Attempt-1, "the worker of the last attempt has crashed, or could not store the result", more...)
}

func (j *Job) key() []byte { return []byte(j.queue.name + queuekey.Jobs + j.entry) }

// claim creates the key that assigns the job to this worker, and reads the job. It is safe to call claim again after an error. If
// another worker has claimed or finished the job, claim creates no key. The caller detects this by j.lock.place.created, the create
// revision of the key, which remains 0.
func (j *Job) claim(ctx context.Context) error {
	err := j.claimWith(ctx, j.encodeClaim())
	if errors.Is(err, kv.ErrQuotaExceeded) { // a full quota has room only for an empty claim
		return j.claimWith(ctx, nil)
	}
	return err
}

func (j *Job) claimWith(ctx context.Context, value []byte) error {
	l, job := j.lock, kv.Range{Key: j.key()}
	t := kv.Txn{
		Compare: []kv.Compare{
			{Key: l.place.key, Target: kv.CompareCreate},
			{Key: job.Key, Target: kv.CompareCreate, Relation: kv.NotEqual},
		},
		Success: []kv.Op{
			{Kind: kv.OpPut, Key: l.place.key, Value: value, Lease: j.lease},
			{Kind: kv.OpPut, Key: job.Key, IgnoreValue: true}, // increments the version, which counts the deliveries
			{Kind: kv.OpRange, Range: &job},
		},
		Failure: []kv.Op{{Kind: kv.OpRange, Range: &kv.Range{Key: l.place.key}}, {Kind: kv.OpRange, Range: &job}},
	}
	if j.workerKey != nil {
		t.Compare = append(t.Compare, kv.Compare{Key: j.workerKey, Target: kv.CompareCreate})
		t.Success = slices.Insert(t.Success, 0, kv.Op{Kind: kv.OpPut, Key: j.workerKey, Value: []byte(j.entry), Lease: j.lease})
	}
	res, err := j.queue.store.Txn(ctx, t)
	if err != nil {
		return err
	}
	found := res.Ops[len(res.Ops)-1].Range.KVs
	l.place.created = res.Revision
	if !res.Succeeded {
		claim := res.Ops[0].Range.KVs
		if len(claim) == 0 || claim[0].Lease != j.lease {
			l.place.created = 0
			return nil
		}
		l.place.created = claim[0].CreateRevision // an earlier attempt was successful
	}
	if len(found) == 0 {
		return errDeleted
	}
	j.load(&found[0])
	return nil
}

func (j *Job) load(k *kv.KeyValue) {
	id, earlier := queuekey.ParseEntry(j.entry)
	j.ID, j.Data, j.Attempt = id, k.Value, earlier+k.Version-1
	j.abandoned = k.Version > 2
}

// waitChange waits until a job is added or becomes available again after the given revision.
func (q *Queue) waitChange(ctx context.Context, at kv.Revision) error {
	jobs, claims := q.name+queuekey.Jobs, q.name+queuekey.Claims
	w := kv.WatchRequest{Key: []byte(claims), End: kv.Prefix([]byte(jobs)), Start: at + 1, RequireLeader: true}
	return waitBatch(retry.WithoutResume(ctx), q.store, w, func(b *kv.WatchBatch) bool {
		finished := map[string]bool{}
		for _, e := range b.Events {
			if entry, ok := strings.CutPrefix(string(e.KV.Key), jobs); ok && e.Type == kv.DeleteEvent {
				finished[entry] = true
			}
		}
		for _, e := range b.Events {
			entry, claim := strings.CutPrefix(string(e.KV.Key), claims)
			if claim && e.Type == kv.DeleteEvent && !finished[entry] || !claim && e.Type == kv.PutEvent && e.KV.Version == 1 {
				return true
			}
		}
		return false
	})
}

// Lock returns the lock that this worker holds on the job. The context of the lock ends before
// another worker can receive the job. [Fenced] rejects writes after the lock is lost. Each time the
// job is delivered again, its lock has a higher fencing token.
func (j *Job) Lock() *Lock { return j.lock }

// Done deletes the job. It returns [ErrLost] if another worker may have received the job.
func (j *Job) Done(ctx context.Context) error {
	ctx, cancel := forCleanup(ctx)
	defer cancel()
	return errors.Join(j.replace(ctx, nil), j.lock.Release(ctx))
}

// replace deletes the job's key and its claim key, in one transaction with the given operations.
func (j *Job) replace(ctx context.Context, more []kv.Op) error {
	t := kv.Txn{
		Compare: []kv.Compare{j.lock.Held()},
		Success: append(slices.Clip(more), kv.Op{Kind: kv.OpDelete, Key: j.key()}, kv.Op{Kind: kv.OpDelete, Key: j.lock.place.key}),
		Failure: []kv.Op{{Kind: kv.OpRange, Range: &kv.Range{Key: j.key(), KeysOnly: true}}},
	}
	if failure := j.queue.failureKey(j.entry); failure != nil {
		t.Success = append(t.Success, kv.Op{Kind: kv.OpDelete, Key: failure})
	}
	repeated := false
	attempt := func() error {
		res, err := j.queue.store.Txn(ctx, t)
		switch {
		case err != nil:
			repeated = true
			return err
		case res.Succeeded:
			return nil
		case repeated && len(res.Ops[0].Range.KVs) == 0:
			return j.checkEnded(ctx)
		}
		return ErrLost
	}
	if j.workerKey != nil { // the client of a Proxy repeats its request, and needs the outcome of each attempt
		return attempt()
	}
	err := j.lock.retry(ctx, attempt)
	if err == nil {
		j.lock.deleted = true
	}
	return err
}

// checkEnded is called if this worker retries the deletion of its job, and finds that the job is already deleted. It returns nil if
// this worker's earlier request has deleted the job and only the response was lost. It returns [ErrLost] if another worker has deleted
// the job. To find out who did, it checks whether the job and this worker's claim key were deleted in the same revision. Only this
// worker's own request does that.
func (j *Job) checkEnded(ctx context.Context) error {
	s, claim := j.queue.store, &j.lock.place
	var released kv.Revision
	ctx, cancel := context.WithTimeoutCause(ctx, cleanupTimeout, ErrLost) // a replaced cluster has no such revision
	defer cancel()
	err := waitBatch(ctx, s, kv.WatchRequest{Key: claim.key, Start: claim.created + 1, NoPut: true}, func(b *kv.WatchBatch) bool {
		if len(b.Events) > 0 {
			released = b.Revision
		}
		return released != 0
	})
	if err != nil {
		return err
	}
	if released != 0 {
		res, err := s.Range(ctx, kv.Range{Key: j.key(), Revision: released, KeysOnly: true})
		if len(res.KVs) > 0 {
			return ErrLost
		}
		if !errors.Is(err, kv.ErrCompacted) {
			return err
		}
	}
	// The revision is compacted, or the watch was rejected, so check the lease instead. If this worker's lease still exists, no other
	// worker has received the job.
	_, err = s.TimeToLive(ctx, j.lease, false)
	return err
}
