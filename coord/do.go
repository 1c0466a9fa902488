package coord

import (
	"context"
	"errors"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// Do acquires the lock with the given name, calls work, and releases the lock. The context of
// work ends when ctx ends, and before another client can acquire the lock. work must return
// soon after the end of its context.
//
// Do returns the error of work. If the lock was lost while work ran, the error also wraps
// [ErrLost].
func Do(ctx context.Context, s kv.Store, name string, work func(context.Context) error, opts ...Option) error {
	l, err := Acquire(ctx, s, name, opts...)
	if err != nil {
		return err
	}
	return l.run(ctx, work)
}

// run calls work and releases the lock.
func (l *Lock) run(ctx context.Context, work func(context.Context) error) error {
	defer func() { _ = l.Release(ctx) }() // also after a panic; if this fails, the lease expires
	workCtx, cancel := joined(context.WithValue(ctx, lockInContext{}, l), l.ctx)
	defer cancel()
	err := work(workCtx)
	if lost := context.Cause(l.ctx); lost != nil && !errors.Is(err, ErrLost) {
		return errors.Join(lost, err)
	}
	return err
}

// lockInContext is the context key for [FromContext].
type lockInContext struct{}

// FromContext returns the lock that [Do] or [Lead] holds while it calls the function work. ctx is
// the context that work has received; for other contexts, the result is nil. Use the lock for its
// fencing token and for [Fenced].
func FromContext(ctx context.Context) *Lock {
	l, _ := ctx.Value(lockInContext{}).(*Lock)
	return l
}

// leadPause is the time that [Lead] waits after an error before it requests the lock again.
const leadPause = time.Second

// Lead calls work in only one process at a time: in the process that holds the lock with the given
// name. If work fails, the process crashes or the lock is lost, another process calls work. After a
// failure, this process releases the lock and waits for the lock again after one second.
//
// Lead returns nil after work has returned nil, the error of ctx when ctx ends, and any other
// error only if a retry cannot succeed, for example because a permission is missing. It logs
// the errors after which it continues, see [Logger].
func Lead(ctx context.Context, s kv.Store, name string, work func(context.Context) error, opts ...Option) error {
	o := newOptions(opts)
	failures := retry.FailureLog{
		Log: o.log, Failing: "cannot request the lock; retrying", Recovered: "acquired the lock after earlier failures",
		Attrs: []any{"lock", name},
	}
	for {
		l, err := Acquire(ctx, s, name, opts...)
		if err != nil && !mayAcquireLater(err) {
			return err
		}
		acquired := err == nil
		if acquired {
			failures.Record(nil)
			err = l.run(ctx, work)
		}
		ended := context.Cause(ctx)
		if err == nil || errors.Is(err, ended) {
			return err
		}
		if ended != nil {
			return errors.Join(ended, err)
		}
		if o.lease != nil && o.lease.ctx.Err() != nil {
			return err // a lost lease cannot be used again
		}
		if acquired {
			o.log.WarnContext(ctx, "failed to run as the leader; requesting the lock again", "lock", name, "err", err)
		} else {
			failures.Record(err)
		}
		if !retry.SleepWhileOpen(ctx, s, leadPause) {
			return context.Cause(ctx)
		}
	}
}

// mayAcquireLater reports whether another call of [Acquire] can succeed after err.
func mayAcquireLater(err error) bool {
	return retry.TemporaryOrFull(err) || errors.Is(err, ErrLost) || errors.Is(err, ErrHeld)
}
