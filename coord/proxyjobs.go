package coord

import (
	"context"

	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/kv"
)

// Claim takes a job from the named queue. It returns nil if none is available within p.Wait.
//
// Use a new lease for each job of a queue. Another call with the same lease returns the same job,
// or [ErrLost] once that job was finished or given back.
//
// The caller must monitor p.Lease itself. The context of the job's lock does not end when the lease
// expires, and [Lock.Lease] returns nil.
func (p Proxy) Claim(ctx context.Context, name string, opts ...Option) (*Job, error) {
	q := NewQueue(p.Store, name, opts...)
	if p.Claims != nil {
		q.claims = p.Claims
	}
	j, err := p.resume(ctx, q)
	if j != nil || err != nil {
		return j, err
	}
	waiting, cancel := context.WithTimeout(ctx, p.Wait)
	defer cancel()
	for {
		j, at, err := q.claim(ctx, func(ctx context.Context, entry string) (*Job, error) { return p.tryClaim(ctx, q, entry) })
		if j == nil && err == nil { // a concurrent copy of the call can have claimed the last free job
			j, err = p.resume(ctx, q)
		}
		if j != nil || err != nil || waiting.Err() != nil {
			return j, err
		}
		err = q.waitChange(waiting, at)
		if waiting.Err() != nil {
			return nil, context.Cause(ctx) // nil if only p.Wait has passed
		}
		if err != nil {
			return nil, err
		}
	}
}

// Job returns the job that the worker with the lease p.Lease has claimed in the named queue. It
// returns [ErrLost] if there is none.
func (p Proxy) Job(ctx context.Context, name string, opts ...Option) (*Job, error) {
	return p.held(ctx, NewQueue(p.Store, name, opts...), withData)
}

// CheckJob is like [Proxy.Job], but does not read the data of the job.
func (p Proxy) CheckJob(ctx context.Context, name string, opts ...Option) error {
	_, err := p.held(ctx, NewQueue(p.Store, name, opts...), withoutData)
	return err
}

// FinishJob is like [Proxy.Job] followed by [Job.Done], but does not read the data of the job.
func (p Proxy) FinishJob(ctx context.Context, name string, opts ...Option) error {
	j, err := p.held(ctx, NewQueue(p.Store, name, opts...), withoutData)
	if err != nil {
		return err
	}
	return j.Done(ctx)
}

// jobRead says whether a read of a job includes its data. A job without data must not be moved.
type jobRead bool

const withData, withoutData jobRead = true, false

// held is like claimed, but returns [ErrLost] also if the worker has taken no job yet.
func (p Proxy) held(ctx context.Context, q *Queue, read jobRead) (*Job, error) {
	j, err := p.claimed(ctx, q, read)
	if j == nil && err == nil {
		return nil, ErrLost
	}
	return j, err
}

// StopClaims stops the named queue from giving jobs to the worker that holds p.Lease. This includes
// calls of [Proxy.Claim] that are still running. The worker keeps a job that it has already
// received.
func (p Proxy) StopClaims(ctx context.Context, name string) error {
	q := NewQueue(p.Store, name)
	if err := q.opts.check(name); err != nil {
		return err
	}
	key := p.workerKey(q)
	_, err := p.Store.Txn(ctx, kv.Txn{
		Compare: []kv.Compare{{Key: key, Target: kv.CompareCreate}},
		Success: []kv.Op{{Kind: kv.OpPut, Key: key, Lease: p.Lease}},
	})
	return err
}

// workerKey returns the key that records which job this worker has claimed.
func (p Proxy) workerKey(q *Queue) []byte {
	// The text "lease-" distinguishes this key from lock keys, which end with a bare lease ID.
	return []byte(q.name + queuekey.Workers + "lease-" + p.Lease.String())
}

func (p Proxy) newJob(ctx context.Context, q *Queue, entry string) *Job {
	l := &Lock{place: place{store: p.Store, key: []byte(q.name + queuekey.Claims + entry)}, ctx: ctx}
	// Release has nothing to do: the other process owns the lease.
	_ = l.releaseOnce.Do(context.Background(), func() error { return nil })
	return &Job{queue: q, entry: entry, lock: l, lease: p.Lease, workerKey: p.workerKey(q)}
}

func (p Proxy) tryClaim(ctx context.Context, q *Queue, entry string) (*Job, error) {
	j := p.newJob(ctx, q, entry)
	if err := j.claim(ctx); err != nil {
		return nil, err
	}
	if j.lock.place.created == 0 { // a concurrent copy of the call can have claimed another job
		j, err := p.resume(ctx, q)
		if j == nil && err == nil {
			return nil, errTaken
		}
		return j, err
	}
	return j.unlessExhausted(ctx)
}

// resume returns the job that an earlier call has claimed with p.Lease, or nil. If that job has no
// attempts left, resume moves it to the dead-letter queue and returns nil.
func (p Proxy) resume(ctx context.Context, q *Queue) (*Job, error) {
	j, err := p.claimed(ctx, q, withData)
	if j == nil {
		return nil, err
	}
	return j.unlessExhausted(ctx)
}

// claimed returns the job that this worker has taken with p.Lease, or nil if it has taken none yet.
// It returns [ErrLost] if the worker no longer holds the job.
func (p Proxy) claimed(ctx context.Context, q *Queue, read jobRead) (*Job, error) {
	if err := q.opts.check(q.name); err != nil {
		return nil, err
	}
	worker, err := p.Store.Range(ctx, kv.Range{Key: p.workerKey(q)})
	if err != nil || len(worker.KVs) == 0 {
		return nil, err
	}
	j := p.newJob(ctx, q, string(worker.KVs[0].Value))
	res, err := p.Store.Txn(ctx, kv.Txn{Success: []kv.Op{
		{Kind: kv.OpRange, Range: &kv.Range{Key: j.lock.place.key}},
		{Kind: kv.OpRange, Range: &kv.Range{Key: j.key(), KeysOnly: read == withoutData}},
	}})
	if err != nil {
		return nil, err
	}
	claim, job := res.Ops[0].Range.KVs, res.Ops[1].Range.KVs
	if len(claim) == 0 || len(job) == 0 || claim[0].Lease != p.Lease {
		return nil, ErrLost
	}
	j.lock.place.created = claim[0].CreateRevision
	j.load(&job[0])
	return j, nil
}
