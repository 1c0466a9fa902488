package config

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
)

// turn is the permission of one instance to pass a change to its program; see --in-turn. It is an
// ordinary lock. Its requests run in the background, so that an outage of the cluster never delays
// the supervision of the program.
//
// A nil turn is always held. The methods are not safe for concurrent use.
type turn struct {
	store kv.Store
	name  string
	slots int
	print func(message string) // safe for concurrent use
	// acquired signals that the lock was acquired.
	acquired chan struct{}

	current *turnRequest // nil unless the instance waits for the lock, holds it, or has lost it
	running sync.WaitGroup
}

// turnRequest is one request for the lock.
type turnRequest struct {
	cancel context.CancelFunc
	lock   atomic.Pointer[coord.Lock] // nil while the request waits
}

// held reports whether the instance has the turn.
func (t *turn) held() bool {
	if t == nil {
		return true
	}
	if t.current == nil {
		return false
	}
	lock := t.current.lock.Load()
	return lock != nil && lock.Context().Err() == nil
}

// request joins the queue of the lock, unless the instance already waits for the turn or has it.
// The request outlasts ctx, because the instance keeps its turn while its program restarts.
func (t *turn) request(ctx context.Context) (isNew bool) {
	waits := t.current != nil && t.current.lock.Load() == nil
	if waits || t.held() {
		return false
	}
	t.release()
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	request := &turnRequest{cancel: cancel}
	t.current = request
	t.running.Go(func() { t.hold(ctx, request) })
	return true
}

// hold acquires the lock, and keeps it until ctx ends or the lock is lost.
func (t *turn) hold(ctx context.Context, request *turnRequest) {
	lock := t.acquire(ctx)
	if lock == nil {
		return
	}
	request.lock.Store(lock)
	select {
	case t.acquired <- struct{}{}:
	default: // a signal is pending
	}
	select {
	case <-ctx.Done():
	case <-lock.Context().Done():
		t.print("the turn is lost, and the program continues: " + context.Cause(lock.Context()).Error())
	}
	request.cancel()      // gives Release a time limit
	_ = lock.Release(ctx) // if this fails, the lease expires
}

// acquire waits for the lock. It returns nil if ctx ends first. It also outlasts errors that need
// an operator, such as a withdrawn permission.
func (t *turn) acquire(ctx context.Context) *coord.Lock {
	silent := coord.Logger(slog.New(slog.DiscardHandler)) // cmdutil.ReportOutages reports outages
	pause := retry.ForOperator(t.store)
	printed := ""
	for {
		lock, err := coord.Acquire(ctx, t.store, t.name, coord.Slots(t.slots), coord.KeepWaiting(), silent)
		if err == nil {
			return lock
		}
		if ctx.Err() == nil && err.Error() != printed {
			printed = err.Error()
			t.print("cannot request the turn, so the program continues with the old configuration: " + printed)
		}
		if !pause.Wait(ctx) {
			return nil
		}
	}
}

// release gives up the turn, or the place in its queue. It does not wait for the cluster.
func (t *turn) release() {
	if t != nil && t.current != nil {
		t.current.cancel()
		t.current = nil
	}
}

// close is like release, but waits for the cluster. It may be called several times.
func (t *turn) close(ctx context.Context) {
	if t != nil {
		t.release()
		t.running.Wait()
		coord.CloseIdleLeases(ctx, t.store)
	}
}

// checkPermission returns an error if the cluster denies access to the keys of the lock. Other
// errors do not prevent the start, which needs no turn.
func (t *turn) checkPermission(ctx context.Context) error {
	if t == nil {
		return nil
	}
	// The cluster checks the permissions of both branches, but without comparisons, it never
	// executes the branch Failure.
	prefix := []byte(t.name + "/")
	_, err := t.store.Txn(ctx, kv.Txn{Failure: []kv.Op{
		{Kind: kv.OpRange, Range: &kv.Range{Key: prefix, End: kv.Prefix(prefix)}},
		{Kind: kv.OpPut, Key: []byte(t.name + "/0")},
	}})
	if errors.Is(err, kv.ErrPermissionDenied) {
		return fmt.Errorf("--in-turn needs the permission to read and write the prefix %q: %w", prefix, err)
	}
	return nil
}
