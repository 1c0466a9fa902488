package client_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// The first attempt waits in a member that is cut off, and the state machine rejects the second
// attempt. The rejection is not final, because the first attempt can run when the partition ends.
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

// After an attempt with an unknown outcome, no error of a write is definite. The errors of reads
// and renewals are.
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

// limitedOnce rejects one write with an error that package coord repeats, but not the client.
type limitedOnce struct {
	kv.Store
	armed atomic.Bool
}

func (s *limitedOnce) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if !t.ReadOnly() && s.armed.CompareAndSwap(true, false) {
		return kv.TxnResult{}, kv.ErrRateLimited
	}
	return s.Store.Txn(ctx, t)
}

// A process releases a lock while its member is cut off, and acquires the lock again through
// another member. The first copy of the release must not end the second acquisition.
func TestLateReleaseLeavesTheNextAcquisition(t *testing.T) {
	for name, noIDs := range map[string]bool{"default client and one refusal": false, "NoRequestIDs": true} {
		virtual.Subtest(t, name, func(t *testing.T) {
			ctx, c := t.Context(), concordtest.Start(t, 3)
			leader := c.Leader()
			cutOff, healthy := (leader+1)%3, &limitedOnce{Store: c.Node(leader)}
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

func succeeded[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// An administrator grants a right while the first endpoint is cut off, and revokes it again.
func TestAcknowledgedRevocationSurvivesPartition(t *testing.T) {
	secret := kv.Permission{Access: kv.Access(2), Key: []byte("secret")} // read and write
	for _, name := range []string{"role", "permission"} {
		for _, pause := range []time.Duration{0, 5 * time.Second} {
			virtual.Subtest(t, name+" "+pause.String(), func(t *testing.T) {
				ctx, c := t.Context(), concordtest.Start(t, 3)
				leader := c.Leader()
				cutOff := (leader + 1) % 3
				first, _ := serveCluster(t, c.Node(cutOff), c.Node(cutOff), server.Config{})
				second, _ := serveCluster(t, c.Node(leader), c.Node(leader), server.Config{})
				setup := open(t, client.Config{Endpoints: []string{second}})
				succeeded(setup.AddUser(ctx, kv.NewUser{Name: "root", Password: "secret"}))
				succeeded(setup.AddUser(ctx, kv.NewUser{Name: "bob", Password: "secret"}))
				succeeded(setup.GrantRole(ctx, "root", "root"))
				succeeded(setup.AddRole(ctx, "team"))
				succeeded(setup.GrantRole(ctx, "bob", "team"))
				succeeded(setup.EnableAuth(ctx))
				admin := open(t, client.Config{Endpoints: []string{first, second}, User: "root", Password: "secret"})
				bob := open(t, client.Config{Endpoints: []string{second}, User: "bob", Password: "secret"})
				succeeded(admin.Put(ctx, "secret", "1"))

				c.Partition([]int{cutOff})
				if name == "role" {
					succeeded(admin.GrantRole(ctx, "bob", "root"))
					time.Sleep(pause)
					succeeded(admin.RevokeRole(ctx, "bob", "root"))
				} else {
					succeeded(admin.GrantPermission(ctx, "team", secret))
					time.Sleep(pause)
					succeeded(admin.RevokePermission(ctx, "team", secret.Key, nil))
				}
				if _, err := bob.Put(ctx, "secret", "2"); !errors.Is(err, kv.ErrPermissionDenied) {
					t.Fatalf("after the revocation: %v", err)
				}
				c.Heal()
				time.Sleep(10 * time.Second)
				user, _, err := admin.User(ctx, "bob")
				if err != nil {
					t.Fatal(err)
				}
				if _, err := bob.Put(ctx, "secret", "3"); err == nil {
					t.Errorf("%s, %v: bob can write again after the partition; his roles: %v", name, pause, user.Roles)
				}
			})
		}
	}
}

// lostClaim executes the first claim of a job, and then reports an unknown outcome.
type lostClaim struct {
	kv.Store
	done atomic.Bool
}

func (s *lostClaim) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	res, err := s.Store.Txn(ctx, t)
	isClaim := len(t.Success) > 0 && t.Success[0].Kind == kv.OpPut && strings.Contains(string(t.Success[0].Key), "/claims/")
	if err == nil && isClaim && s.done.CompareAndSwap(false, true) {
		return kv.TxnResult{}, kv.ErrLeaderChanged
	}
	return res, err
}

// The store retains no result above 64 KiB. Another lock keeps the lease of the claim alive.
func TestLargeJobSurvivesLostResponse(t *testing.T) {
	for name, size := range map[string]int{"60 KB": 60_000, "70 KB": 70_000} {
		virtual.Subtest(t, name, func(t *testing.T) {
			c := concordtest.Start(t, 1)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			addr, _ := serveCluster(t, &lostClaim{Store: c.Node(0)}, c.Node(0), server.Config{})
			cl := open(t, client.Config{Endpoints: []string{addr}})
			defer coord.CloseIdleLeases(ctx, cl)
			defer coord.CloseIdleLeases(ctx, c.Node(0))
			leader := succeeded(coord.Acquire(ctx, cl, "leader"))
			defer func() { _ = leader.Release(ctx) }()
			succeeded(coord.NewQueue(cl, "q").Add(ctx, make([]byte, size)))
			var runs atomic.Int64
			do := func(context.Context, *coord.Job) error { runs.Add(1); return nil }
			ended := make(chan error, 2)
			go func() { ended <- coord.NewQueue(cl, "q").Work(ctx, do) }()
			time.Sleep(5 * time.Second)
			go func() { ended <- coord.NewQueue(c.Node(0), "q").Work(ctx, do) }()
			time.Sleep(15 * time.Second)
			if runs.Load() != 1 || len(ended) > 0 {
				t.Errorf("%s: the job has run %d times, and %d workers have ended", name, runs.Load(), len(ended))
			}
			cancel()
			for range 2 {
				if err := <-ended; !errors.Is(err, context.Canceled) {
					t.Errorf("%s: Work: %v", name, err)
				}
			}
		})
	}
}

func TestChangeWithoutRequestIDIsSentOnce(t *testing.T) {
	t.Parallel()
	var received atomic.Int64
	s := grpc.NewServer(grpc.UnknownServiceHandler(func(any, grpc.ServerStream) error {
		received.Add(1)
		return rpctypes.ErrGRPCLeaderChanged
	}))
	listener := succeeded(net.Listen("tcp", "127.0.0.1:0"))
	go func() { _ = s.Serve(listener) }()
	defer s.Stop()
	ctx, c := t.Context(), open(t, client.Config{Endpoints: []string{listener.Addr().String()}})
	check := func(_ any, err error) {
		t.Helper()
		if n := received.Swap(0); n != 1 || !errors.Is(err, kv.ErrUnavailable) {
			t.Fatalf("got %d requests and the error %v, want one request and an unknown outcome", n, err)
		}
	}
	check(c.EnableAuth(ctx))
	check(c.DisableAuth(ctx))
	check(c.AddUser(ctx, kv.NewUser{Name: "bob", Password: "secret"}))
	check(c.SetPassword(ctx, "bob", "other"))
	check(c.DeleteUser(ctx, "bob"))
	check(c.GrantRole(ctx, "bob", "team"))
	check(c.RevokeRole(ctx, "bob", "team"))
	check(c.AddRole(ctx, "team"))
	check(c.DeleteRole(ctx, "team"))
	check(c.GrantPermission(ctx, "team", kv.Permission{Key: []byte("k")}))
	check(c.RevokePermission(ctx, "team", []byte("k"), nil))
	check(c.ClearAlarm(ctx, kv.Alarm{Type: kv.AlarmCorrupt}))
}

func TestErrorOfProxyIsUnknownOutcome(t *testing.T) {
	t.Parallel()
	var received atomic.Int64
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			received.Add(1)
		}
		http.Error(w, "the upstream server is silent", http.StatusGatewayTimeout)
	}))
	defer proxy.Close()
	c := open(t, client.Config{Endpoints: []string{proxy.Listener.Addr().String()}})
	err := c.CallHTTP(t.Context(), http.MethodPost, "/v1/queues/mail", nil, nil)
	if n := received.Load(); n != 1 || !errors.Is(err, kv.ErrUnavailable) {
		t.Errorf("got %d requests and the error %v, want one request and an unknown outcome", n, err)
	}
}

// A TTL in fractions of a second first needs the kind of the server.
func TestLeadEndsWithClosedClient(t *testing.T) {
	t.Parallel()
	addr, _ := serve(t, kvtest.NewModel(kv.Limits{}), server.Config{})
	c := succeeded(client.New(client.Config{Endpoints: []string{addr}}))
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, ttl := range []time.Duration{time.Second, 1500 * time.Millisecond} {
		err := coord.Lead(ctx, c, "lead", func(context.Context) error { return nil }, coord.TTL(ttl))
		if !errors.Is(err, kv.ErrClosed) {
			t.Errorf("TTL %v: got error %v, want %v", ttl, err, kv.ErrClosed)
		}
	}
}
