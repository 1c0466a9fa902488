package coord

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// Register creates a key and retains it until ctx ends. If the process crashes, the store
// deletes the key after the TTL. If the lease is lost, for example because the connection was
// interrupted for too long, or if a client deletes the key, Register creates the key again.
//
// Register returns nil when ctx has ended and the key is deleted. Call it in a goroutine of its
// own. It returns an error if a retry cannot succeed. Only the options [TTL] and [Logger] have an
// effect.
func Register(ctx context.Context, s kv.Store, key, value string, opts ...Option) error {
	o := newOptions(opts)
	if err := o.check(key); err != nil {
		return err
	}
	pause := retry.Backoff{First: retryPause, Store: s}
	failures := &retry.FailureLog{
		Log: o.log, Failing: "failed to keep the key registered; registering it again", Recovered: "registered the key again",
		Attrs: []any{"key", key},
	}
	for {
		began := time.Now()
		err := register(ctx, s, key, value, &o, failures)
		if ctx.Err() != nil {
			return nil
		}
		if !retry.TemporaryOrFull(err) && !errors.Is(err, ErrLost) {
			return err
		}
		failures.Record(err)
		if time.Since(began) > DefaultTTL {
			pause.Reset()
		}
		if !pause.Wait(ctx) {
			return nil
		}
	}
}

// register puts the key with a new lease, and puts it again whenever it is deleted, until ctx ends
// or the lease is lost.
func register(ctx context.Context, s kv.Store, key, value string, o *options, failures *retry.FailureLog) error {
	l, err := NewLease(ctx, s, o.ttl)
	if err != nil {
		return err
	}
	defer func() { _ = l.Close(ctx) }() // if this fails, the lease expires
	ctx, cancel := joined(ctx, l.ctx)
	defer cancel()
	t := kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: []byte(key), Value: []byte(value), Lease: l.id}}}
	for {
		_, err := s.Txn(ctx, t)
		if errors.Is(err, kv.ErrLeaseNotFound) {
			return errRevoked
		}
		if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		failures.Record(nil)
		err = retry.Do(ctx, backoff(s), func() error { return waitMissing(ctx, s, key) })
		if errors.Is(err, kv.ErrPermissionDenied) {
			// Without read permission, this client cannot notice a deletion of the key. Leave the
			// key registered, and just wait until ctx ends.
			<-ctx.Done()
		}
		if err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		o.log.WarnContext(ctx, "the registered key was deleted; creating it again", "key", key)
		// Create the key only if it is still missing. If another client has written the key since
		// the deletion, that value must stay.
		t.Compare = []kv.Compare{{Key: []byte(key), Target: kv.CompareCreate}}
	}
}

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
