package client_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// The first attempt waits in a member that is cut off, and the state machine rejects the second attempt. The
// rejection is not final, because the first attempt can run when the partition ends.
func TestRejectedWriteIsNotExecutedLater(t *testing.T) {
	virtual.Run(t, testRejectedWriteIsNotExecutedLater)
}

func testRejectedWriteIsNotExecutedLater(t *testing.T) {
	ctx, c := t.Context(), concordtest.Start(t, 3)
	leader := c.Leader()
	cutOff := (leader + 1) % 3
	first, _ := serveCluster(t, c.Node(cutOff), c.Node(cutOff), server.Config{})
	second, _ := serveCluster(t, c.Node(leader), c.Node(leader), server.Config{})
	cl := open(t, client.Config{Endpoints: []string{first, second}})
	if _, err := cl.Put(ctx, "connect", ""); err != nil {
		t.Fatal(err)
	}
	c.Partition([]int{cutOff})
	_, err := cl.Txn(ctx, kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: []byte("missing"), IgnoreLease: true}}})
	if !errors.Is(err, kv.ErrUnavailable) || errors.Is(err, kv.ErrKeyNotFound) {
		t.Errorf("got error %v, want only an unknown outcome", err)
	}
}

// scripted returns the errors from its channel, one for each transaction or renewal.
type scripted struct {
	kv.Store
	errs chan error
}

func (s scripted) Txn(context.Context, kv.Txn) (kv.TxnResult, error) { return kv.TxnResult{}, <-s.errs }

func (s scripted) KeepAlive(context.Context, kv.LeaseID) (kv.LeaseResult, error) {
	return kv.LeaseResult{}, <-s.errs
}

// After an attempt with an unknown outcome, no error of a write is definite. The errors of reads and renewals are.
func TestWriteWithDefiniteErrorNeverTakesEffect(t *testing.T) {
	t.Parallel()
	s := scripted{kvtest.NewModel(kv.Limits{}), make(chan error, 2)}
	addr, _ := serve(t, s, server.Config{})
	ctx, c := t.Context(), open(t, client.Config{Endpoints: []string{addr}})
	failTwice := func(second error) {
		s.errs <- kv.ErrLeaderChanged
		s.errs <- second
	}
	for _, rejection := range []error{kv.ErrKeyNotFound, kv.ErrLeaseNotFound, kv.ErrFutureRevision, kv.ErrRequestTooLarge} {
		failTwice(rejection)
		if _, err := c.Put(ctx, "k", ""); !errors.Is(err, kv.ErrUnavailable) || errors.Is(err, rejection) {
			t.Errorf("write: got error %v, want only an unknown outcome", err)
		}
	}
	failTwice(kv.ErrFutureRevision)
	if _, err := c.Txn(ctx, kv.Txn{}); !errors.Is(err, kv.ErrFutureRevision) {
		t.Errorf("read: got error %v, want %v", err, kv.ErrFutureRevision)
	}
	failTwice(kv.ErrLeaseNotFound)
	if _, err := c.KeepAlive(ctx, 1); !errors.Is(err, kv.ErrLeaseNotFound) {
		t.Errorf("renewal: got error %v, want %v", err, kv.ErrLeaseNotFound)
	}
}

// overloadedOnce rejects one write as a member with a full queue of proposals does.
type overloadedOnce struct {
	kv.Store
	armed atomic.Bool
}

func (s *overloadedOnce) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if !t.ReadOnly() && s.armed.CompareAndSwap(true, false) {
		return kv.TxnResult{}, kv.ErrOverloaded
	}
	return s.Store.Txn(ctx, t)
}

// A process releases a lock while its member is cut off, and acquires the lock again through another member.
// The first copy of the release must not end the second acquisition.
func TestLateReleaseLeavesTheNextAcquisition(t *testing.T) {
	for name, noIDs := range map[string]bool{"default client and one overload": false, "NoRequestIDs": true} {
		virtual.Subtest(t, name, func(t *testing.T) {
			ctx, c := t.Context(), concordtest.Start(t, 3)
			leader := c.Leader()
			cutOff, healthy := (leader+1)%3, &overloadedOnce{Store: c.Node(leader)}
			first, _ := serveCluster(t, c.Node(cutOff), c.Node(cutOff), server.Config{})
			second, _ := serveCluster(t, healthy, c.Node(leader), server.Config{})
			cl := open(t, client.Config{Endpoints: []string{first, second}, NoRequestIDs: noIDs})
			defer coord.CloseIdleLeases(ctx, cl)
			defer coord.CloseIdleLeases(ctx, c.Node(leader))
			l, err := coord.Acquire(ctx, cl, "deploy", coord.TTL(time.Minute))
			if err != nil {
				t.Fatal(err)
			}
			c.Partition([]int{cutOff})
			healthy.armed.Store(!noIDs)
			if err := l.Release(ctx); err != nil {
				t.Fatal(err)
			}
			if l, err = coord.Acquire(ctx, cl, "deploy", coord.TTL(time.Minute)); err != nil {
				t.Fatal(err)
			}
			defer func() { _ = l.Release(ctx) }()
			c.Heal()
			c.WaitReady()
			if _, err := c.Node(cutOff).Put(ctx, "flush", ""); err != nil {
				t.Fatal(err)
			}
			other, err := coord.Acquire(ctx, c.Node(leader), "deploy", coord.Try())
			if err == nil {
				t.Errorf("another client has acquired the lock; the lease of the holder has the error %v, its lock %v",
					l.Lease().Context().Err(), context.Cause(l.Context()))
				_ = other.Release(ctx)
			} else if !errors.Is(err, coord.ErrHeld) {
				t.Fatal(err)
			}
		})
	}
}
