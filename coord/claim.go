package coord

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/kv"
)

// Next waits for a job. ctx limits only the wait.
func (q *Queue) Next(ctx context.Context) (*Job, error) {
	if err := q.opts.check(q.name); err != nil {
		return nil, err
	}
	return throughOutages(ctx, q.store, &q.opts, q.name, func() (*Job, error) {
		j, err := q.next(ctx)
		if err != nil {
			return nil, err
		}
		// After a late response, another worker may already run the job.
		if err := j.lock.ended(); err != nil {
			_ = j.lock.Release(ctx) // if this fails, the lease expires
			return nil, err
		}
		return j, nil
	})
}

func (q *Queue) next(ctx context.Context) (*Job, error) {
	j, _, err := q.claim(retry.Paced(ctx), q.tryClaim)
	if j != nil || err != nil {
		return j, err
	}
	// Let only one idle worker watch the queue, so that a new job wakes only one worker. A lock
	// selects this worker. If it crashes, another one takes over after the lock's TTL.
	l, err := Acquire(ctx, q.store, q.name+queuekey.Waiting, TTL(min(q.opts.ttl, DefaultTTL)))
	if errors.Is(err, kv.ErrQuotaExceeded) { // a quota limits the number of waiters
		return q.waitJob(ctx)
	}
	if err != nil {
		return nil, err
	}
	defer func() { _ = l.Release(ctx) }() // if this fails, the lease expires
	ctx, cancel := joined(ctx, l.ctx)
	defer cancel()
	return q.waitJob(ctx)
}

// waitJob waits until a job is available in the queue, claims the job and returns it.
func (q *Queue) waitJob(ctx context.Context) (j *Job, err error) {
	err = retry.Do(ctx, backoff(q.store), func() error {
		for {
			var at kv.Revision
			var err error
			j, at, err = q.claim(retry.Paced(ctx), q.tryClaim)
			if j != nil || err != nil {
				return err
			}
			if err := q.waitChange(ctx, at); err != nil {
				return err
			}
		}
	})
	return j, err
}

// claimGrace is how long a stopping worker waits for the response to its request to claim a job. If
// it left at once, it might abandon a job that it has just claimed, which counts as a failed
// attempt.
const claimGrace = time.Second

// tryClaim tries to take one job of the queue for this worker. It is a [claimFunc].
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
		return nil, cmp.Or(err, errTaken)
	}
	j, err = j.unlessExhausted(claiming)
	if j != nil {
		l.startGuard()
	}
	return j, err
}

// unlessExhausted returns the newly claimed job j, unless j has used up all its attempts. In that
// case, it moves j to the dead letters and returns nil.
func (j *Job) unlessExhausted(ctx context.Context) (*Job, error) {
	lastAttemptCrashed := j.abandoned && j.queue.opts.retries.isLast(j.Attempt-1)
	if !lastAttemptCrashed {
		return j, nil
	}
	var more []kv.Op
	if j.workerKey != nil { // the lease may claim another job
		more = []kv.Op{{Kind: kv.OpDelete, Key: j.workerKey}}
	}
	return nil, j.moveToDead(ctx, j.Attempt-1, "the worker of the last attempt has crashed, or could not store the result", more...)
}

func (j *Job) key() []byte { return []byte(j.queue.name + queuekey.Jobs + j.entry) }

// claim tries to lock the job for this worker, and reads the job. It is safe to retry.
//
// It also returns nil if another worker was faster. To detect this, check whether the lock's
// creation revision (j.lock.place.created) is still 0.
func (j *Job) claim(ctx context.Context) error {
	err := j.claimWith(ctx, j.encodeClaim())
	if errors.Is(err, kv.ErrQuotaExceeded) { // a full quota has room only for an empty claim
		return j.claimWith(ctx, nil)
	}
	return err
}

// claimWith reserves the job for this worker, by creating the job's lock key with the given value.
func (j *Job) claimWith(ctx context.Context, value []byte) error {
	l := j.lock
	job := kv.Range{Key: j.key()}
	t := kv.Txn{
		Compare: []kv.Compare{
			{Key: l.place.key, Target: kv.CompareCreate},                    // the job has no claim
			{Key: job.Key, Target: kv.CompareCreate, Relation: kv.NotEqual}, // the job exists
		},
		Success: []kv.Op{
			{Kind: kv.OpPut, Key: l.place.key, Value: value, Lease: j.lease},
			{Kind: kv.OpPut, Key: job.Key, IgnoreValue: true}, // increments the version, which counts the deliveries
			{Kind: kv.OpRange, Range: &job},
		},
		Failure: []kv.Op{{Kind: kv.OpRange, Range: &kv.Range{Key: l.place.key}}, {Kind: kv.OpRange, Range: &job}},
	}
	if j.workerKey != nil {
		// Require that j.workerKey, which records the worker's current job, does not exist yet.
		// This keeps a duplicate request from claiming a second job.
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
	id, earlierAttempts := queuekey.ParseEntry(j.entry)
	deliveries := k.Version - 1 // of this entry, including the current delivery
	j.ID = id
	j.Data = k.Value
	j.Attempt = earlierAttempts + deliveries
	j.abandoned = deliveries > 1 // a worker that stores a result deletes the entry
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
			entry, isClaim := strings.CutPrefix(string(e.KV.Key), claims)
			jobFreed := isClaim && e.Type == kv.DeleteEvent && !finished[entry]
			jobAdded := !isClaim && e.Type == kv.PutEvent && e.KV.Version == 1
			if jobFreed || jobAdded {
				return true
			}
		}
		return false
	})
}
