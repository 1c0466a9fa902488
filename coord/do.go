package coord

import (
	"cmp"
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

// FromContext returns the lock that [Do] or [Lead] holds while it calls the function work. ctx is the
// context that work has received; for other contexts, the result is nil. Use the lock for its fencing
// token and for [Fenced].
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
	for {
		l, err := Acquire(ctx, s, name, opts...)
		if err == nil {
			err = l.run(ctx, work)
		} else if !retry.TemporaryOrFull(err) && !errors.Is(err, ErrLost) && !errors.Is(err, ErrHeld) {
			return err
		}
		if ended := context.Cause(ctx); err == nil || errors.Is(err, ended) {
			return err
		} else if ended != nil {
			return errors.Join(ended, err)
		}
		if o.lease != nil && o.lease.ctx.Err() != nil {
			return err // a lost lease cannot be used again
		}
		o.log.WarnContext(ctx, "failed to run as the leader; requesting the lock again", "lock", name, "err", err)
		if !retry.Sleep(ctx, leadPause) {
			return context.Cause(ctx)
		}
	}
}

// Register creates a key and retains it until ctx ends. If the process crashes, the store
// deletes the key after the TTL. If the lease is lost, for example because the connection was
// interrupted for too long, or if a client deletes the key, Register creates the key again.
//
// Register returns nil when ctx has ended and the key is deleted. Call it in a goroutine of its
// own. It returns an error if a retry cannot succeed. Only the options [TTL] and [Logger] have an effect.
func Register(ctx context.Context, s kv.Store, key, value string, opts ...Option) error {
	o := newOptions(opts)
	if err := o.check(key); err != nil {
		return err
	}
	pause := retry.Backoff{First: retryPause}
	for {
		began := time.Now()
		err := register(ctx, s, key, value, &o)
		if ctx.Err() != nil {
			return nil
		}
		if !retry.TemporaryOrFull(err) && !errors.Is(err, ErrLost) {
			return err
		}
		o.log.WarnContext(ctx, "failed to keep the key registered; registering it again", "key", key, "err", err)
		if time.Since(began) > DefaultTTL {
			pause.Reset()
		}
		if !pause.Wait(ctx) {
			return nil
		}
	}
}

// register puts the key with a new lease, and puts it again whenever it is deleted, until ctx ends or the lease is lost.
func register(ctx context.Context, s kv.Store, key, value string, o *options) error {
	l, err := NewLease(ctx, s, o.ttl)
	if err != nil {
		return err
	}
	defer func() { _ = l.Close(ctx) }() // if this fails, the lease expires
	ctx, cancel := joined(ctx, l.ctx)
	defer cancel()
	t := kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: []byte(key), Value: []byte(value), Lease: l.id}}}
	for {
		if _, err := s.Txn(ctx, t); errors.Is(err, kv.ErrLeaseNotFound) {
			return errRevoked
		} else if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		err := retry.Do(ctx, backoff(), func() error { return waitMissing(ctx, s, key) })
		if errors.Is(err, kv.ErrPermissionDenied) { // a caller may have only the permission to write
			<-ctx.Done()
		}
		if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		o.log.WarnContext(ctx, "the registered key was deleted; creating it again", "key", key)
		t.Compare = []kv.Compare{{Key: []byte(key), Target: kv.CompareCreate}} // another client can have written it since
	}
}

// waitMissing waits until a key does not exist.
func waitMissing(ctx context.Context, s kv.Store, key string) error {
	for {
		res, err := s.Range(ctx, kv.Range{Key: []byte(key), KeysOnly: true})
		if err != nil || len(res.KVs) == 0 {
			return err
		}
		if err := waitEvent(ctx, s, kv.WatchRequest{Key: []byte(key), Start: res.Revision + 1, NoPut: true}); err != nil {
			return err
		}
	}
}
