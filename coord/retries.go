package coord

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/kv"
)

// retryPolicy contains the options for failed jobs.
type retryPolicy struct {
	hasDelay        bool // RetryDelay is set
	first, maxDelay time.Duration
	maxAttempts     int64 // 0 means no limit
}

// These are the first and the longest delay before [Queue.Work] retries a failed job. The option
// [RetryDelay] overrides them.
const (
	defaultFirstDelay = 100 * time.Millisecond
	defaultMaxDelay   = time.Minute
)

// RetryDelay makes a failed job wait before a worker receives it again. The argument first is the
// delay after the first attempt. The delay doubles with each further attempt, up to limit. Other
// jobs do not wait. If first is 0, there is no delay.
//
// Without this option, the delays of [Queue.Work] grow from 100 ms to one minute, and [Job.Return]
// has no delay. A server of etcd does not support delays.
func RetryDelay(first, limit time.Duration) Option {
	return func(o *options) {
		o.retries.hasDelay = true
		o.retries.first = first
		o.retries.maxDelay = limit
	}
}

// MaxAttempts moves a job to the dead letters of its queue after n attempts have failed. The crash
// of a worker counts as a failed attempt. A dead letter keeps its data until [Queue.Retry] is
// called. The default 0 means no limit.
func MaxAttempts(n int) Option { return func(o *options) { o.retries.maxAttempts = int64(n) } }

func (p *retryPolicy) check() error {
	switch {
	case p.first < 0 || p.maxDelay < p.first || p.maxDelay > kv.MaxTTL:
		return kv.Errorf(kv.InvalidArgument, "invalid retry delay of %v up to %v: must not be negative, and not exceed its limit or %v",
			p.first, p.maxDelay, kv.MaxTTL)
	case p.maxAttempts < 0:
		return kv.Errorf(kv.InvalidArgument, "invalid number of attempts %d: must be positive; 0 means no limit", p.maxAttempts)
	}
	return nil
}

// delay returns the time that a job waits after the given attempt has failed.
func (p *retryPolicy) delay(attempt int64) time.Duration {
	d := p.first
	for ; attempt > 1 && d > 0 && d < p.maxDelay; attempt-- {
		d += min(d, p.maxDelay-d) // doubles d up to the limit, without an overflow
	}
	return d
}

// isLast reports whether a job must not be delivered again after the given attempt.
func (p *retryPolicy) isLast(attempt int64) bool {
	return p.maxAttempts > 0 && attempt >= p.maxAttempts
}

// Return puts the job at the end of the queue, so that a worker receives it again. The options
// [RetryDelay] and [MaxAttempts] apply. The error is [ErrLost] if another worker may already have
// received the job.
func (j *Job) Return(ctx context.Context) error { return j.Fail(ctx, "a worker has returned the job") }

// Interrupt puts the job at the end of the queue without a delay. The current attempt does not
// count towards [MaxAttempts]. Call it if the worker shuts down before the job is done.
func (j *Job) Interrupt(ctx context.Context) error { return j.requeue(ctx, j.Attempt-1, 0, "") }

// Fail is like [Job.Return], and stores the first 500 bytes of a reason; see [JobInfo.Reason].
func (j *Job) Fail(ctx context.Context, reason string) error {
	p := &j.queue.opts.retries
	switch {
	case p.isLast(j.Attempt):
		return j.moveToDead(ctx, j.Attempt, reason)
	case p.hasDelay:
		return j.requeue(ctx, j.Attempt, p.delay(j.Attempt), reason)
	}
	return j.requeue(ctx, j.Attempt, 0, reason)
}

// fail puts a failed job back into the queue, or moves it to the dead letters. Pass true if
// [Queue.Work] is stopping. If fail returns an error, the worker should pause before its next job.
func (j *Job) fail(ctx context.Context, cause error, stopped bool) error {
	p := &j.queue.opts.retries
	hasRetryOptions := p.hasDelay || p.maxAttempts > 0
	switch {
	case stopped && hasRetryOptions: // the stop of a worker must not use up an attempt; see Job.Attempt
		return errors.Join(cause, j.Interrupt(ctx))
	case stopped:
		return errors.Join(cause, j.requeue(ctx, j.Attempt, 0, ""))
	case p.isLast(j.Attempt):
		if err := j.moveToDead(ctx, j.Attempt, cause.Error()); err != nil {
			return errors.Join(cause, err)
		}
		return nil
	}
	delay := p.delay(j.Attempt)
	if err := j.requeue(ctx, j.Attempt, delay, cause.Error()); err != nil {
		return errors.Join(cause, err)
	}
	j.queue.opts.log.WarnContext(ctx, "a job has failed, and is delivered again after a delay",
		"queue", j.queue.name, "job", j.ID, "attempt", j.Attempt, "delay", delay, "err", cause)
	if delay == 0 { // a job that always fails must not cause a busy loop
		retry.SleepWhileOpen(ctx, j.queue.store, retryPause)
	}
	return nil
}

// requeue moves the job to a new key at the end of the queue. To delay the job, it also creates the
// job's claim key, which normally shows that a worker is running the job. This key has a TTL
// instead of a lease, and the delay ends when the store deletes it. The delay therefore does not
// depend on the clock of any worker. Workers of Concord's first release do not know delays, but
// they also skip the job, because it looks claimed.
func (j *Job) requeue(ctx context.Context, attempts int64, delay time.Duration, reason string) error {
	name := j.queue.name
	entry := queuekey.NewEntry(time.Now().Add(delay), j.ID, attempts)
	if entry == j.entry { // a coarse clock can repeat the old entry, which the same transaction deletes
		entry = queuekey.NewEntry(time.Now().Add(delay+1), j.ID, attempts)
	}
	ops := []kv.Op{{Kind: kv.OpPut, Key: []byte(name + queuekey.Jobs + entry), Value: j.Data}}
	ctx, cancel := j.beginMove(ctx)
	defer cancel()
	withFailure := append(j.keepFailure(ctx, entry, reason), ops...)
	if delay == 0 {
		err := j.replace(ctx, withFailure)
		failureRefused := errors.Is(err, kv.ErrQuotaExceeded) || errors.Is(err, kv.ErrUnsupported)
		if failureRefused && len(withFailure) > len(ops) {
			err = j.replace(ctx, ops)
		}
		return j.endMove(ctx, err, 0, reason)
	}
	claim := []byte(name + queuekey.Claims + entry)
	err := j.replace(ctx, append(withFailure, delayClaim(claim, delay, reason)))
	if errors.Is(err, kv.ErrQuotaExceeded) { // a quota has room for the delay without its reason
		err = j.replace(ctx, append(ops, delayClaim(claim, delay, "")))
	}
	if errors.Is(err, kv.ErrUnsupported) { // etcd has no keys with a TTL; the error makes the worker pause instead
		err = errors.Join(err, j.replace(ctx, ops))
	}
	return j.endMove(ctx, err, delay, reason)
}

// delayClaim returns the operation that delays a queue job. The operation writes the job's lock key
// with the delay as its TTL. No worker can take the job until that key expires.
func delayClaim(key []byte, delay time.Duration, reason string) kv.Op {
	return kv.Op{Kind: kv.OpPut, Key: key, Value: shortReason(reason), TTL: max(delay, time.Millisecond)}
}

// beginMove prepares for moving the job to the end of the queue or to the dead letters. It stops
// this worker's work on the job, because another worker can take the moved job at once.
//
// Stopping the work may cancel ctx, also later and in another goroutine, so use the returned
// context for the move.
func (j *Job) beginMove(ctx context.Context) (context.Context, context.CancelFunc) {
	if j.workerKey == nil { // the worker of a Proxy has its contexts in another process
		j.lock.cancel(ErrReleased)
	}
	if j.endWork != nil {
		j.endWork()
	}
	return retry.WithGrace(ctx, cleanupTimeout)
}

// fullDelay is the minimum time before a failed job is delivered again if the store is out of
// space.
const fullDelay = 5 * time.Second

// endMove releases the job's lock after an attempt to requeue the job or to move it to the dead
// letters. The parameter moved is the error of that attempt, or nil.
func (j *Job) endMove(ctx context.Context, moved error, delay time.Duration, reason string) error {
	if errors.Is(moved, kv.ErrNoSpace) {
		// The store is too full to requeue the failed job or to store it as a dead letter. Leave
		// the job in place but delay it, so that later jobs can run and free space.
		l := j.lock
		t := kv.Txn{Compare: []kv.Compare{l.Held()}, Success: []kv.Op{delayClaim(l.place.key, max(delay, fullDelay), reason)}}
		res, err := j.queue.store.Txn(ctx, t)
		l.deleted = err == nil && res.Succeeded // the key no longer belongs to the lock
	}
	return errors.Join(moved, j.lock.Release(ctx))
}

// moveToDead replaces the job with a dead letter. Any given operations run in the same transaction.
func (j *Job) moveToDead(ctx context.Context, attempts int64, reason string, more ...kv.Op) error {
	key := j.queue.name + queuekey.Dead + queuekey.NewEntry(time.Now(), j.ID, attempts)
	ctx, cancel := j.beginMove(ctx)
	defer cancel()
	letter := kv.Op{Kind: kv.OpPut, Key: []byte(key), Value: j.Data}
	putReason := kv.Op{Kind: kv.OpPut, Key: []byte(key + queuekey.Reason), Value: shortReason(reason)}
	err := j.replace(ctx, append([]kv.Op{letter, putReason}, more...))
	if errors.Is(err, kv.ErrQuotaExceeded) { // without the reason, the move needs no space
		err = j.replace(ctx, append([]kv.Op{letter}, more...))
	}
	err = j.endMove(ctx, err, 0, reason)
	if err == nil {
		j.queue.opts.log.ErrorContext(ctx, "the last attempt of a job has failed; the job is now a dead letter",
			"queue", j.queue.name, "job", j.ID, "attempts", attempts, "err", reason)
	}
	return err
}

// maxReason is the maximum length in bytes of the error message that is stored with a failed job.
const maxReason = 500

func shortReason(reason string) []byte {
	return []byte(strings.ToValidUTF8(reason[:min(len(reason), maxReason)], ""))
}
