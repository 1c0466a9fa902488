package coord

import (
	"context"
	"errors"
	random "math/rand/v2"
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

// A search for a job reads claimPage keys at first. Each further page is twice as large, up to
// maxClaimPage, because many delayed jobs can precede the first available job.
const (
	claimPage    = 64
	maxClaimPage = 4096
)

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
		// Remember the revision at which the first page of jobs was read. The caller watches from
		// this revision, so it misses no job that becomes available while later pages are read.
		if at == 0 {
			at = res.Revision
		}
		free, next := q.unclaimed(ctx, res.Ops[0].Range, res.Ops[1].Range)
		conflicts := 0
		for i := 0; i < len(free); i++ {
			j, err := try(ctx, free[i])
			if j != nil || err != nil {
				return j, 0, err
			}
			conflicts++
			// Workers are competing for the same jobs. Skip a random number of jobs, so that they
			// do not all try the same job next.
			i += random.N(min(conflicts, claimPage/4))
		}
		switch {
		case conflicts > 0: // read again from the start, because jobs were skipped
			from = ""
			limit = claimPage
			at = 0
		case next == "":
			return nil, at, nil
		default:
			from = next
			limit = min(2*limit, maxClaimPage)
		}
	}
}

// unclaimed returns the jobs in one page of the queue that no worker has claimed. The page of jobs
// and the page of claims must start at the same job.
//
// next is the start of the next page, or "" after the last page. Both results omit the queue's key
// prefix.
func (q *Queue) unclaimed(ctx context.Context, jobs, claims *kv.RangeResult) (free []string, next string) {
	jobPrefix, claimPrefix := len(q.name)+len(queuekey.Jobs), len(q.name)+len(queuekey.Claims)
	claimed := map[string]bool{}
	lastClaim := ""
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
		if jobs.More {
			next = pageStartAfter(entry)
		}
	}
	return free, next
}

// pageStartAfter returns where a listing of jobs continues after the given entry.
func pageStartAfter(entry string) string {
	parent, _, nested := strings.Cut(entry, "/")
	if nested {
		// An entry such as "a/b" belongs to a nested queue, so skip everything under "a/".
		return string(kv.Prefix([]byte(parent + "/")))
	}
	return entry + "\x00"
}

// claimGrace is how long a stopping worker waits for the response to its request to claim a job. If
// it left at once, it might abandon a job that it has just claimed, which counts as a failed
// attempt.
const claimGrace = time.Second

// tryClaim tries to take one job of the queue for this worker. It returns nil if another worker has
// claimed or finished the job, or if the job has used up its allowed attempts.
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
