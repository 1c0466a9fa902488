package etcdapi_test

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/concord-kv/concord/internal/api/etcdapi/lockpb"
	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

// patience is the timeout of all waits.
const patience = 2 * time.Minute

// lockClient calls the services Lock and Election.
type lockClient struct {
	t      *testing.T
	conn   *grpc.ClientConn
	schema *lockpb.Schema
	store  *kvtest.Model
}

func newLockClient(t *testing.T) *lockClient {
	m := model()
	return &lockClient{t: t, conn: serve(t, m, leaderID, options{}), schema: lockpb.New(), store: m}
}

// call calls a method. set fills the request.
func (s *lockClient) call(ctx context.Context, method string, set func(lockpb.Message)) (lockpb.Message, error) {
	m := s.schema.Lock.Methods().ByName(protoreflect.Name(method))
	if m == nil {
		m = s.schema.Election.Methods().ByName(protoreflect.Name(method))
	}
	in, out := lockpb.NewMessage(m.Input()), lockpb.NewMessage(m.Output())
	set(in)
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return out, s.conn.Invoke(ctx, lockpb.FullMethod(m), in.Interface(), out.Interface())
}

func (s *lockClient) grantLease() int64 {
	s.t.Helper()
	res, err := s.store.Grant(s.t.Context(), kv.Grant{TTL: time.Hour})
	if err != nil {
		s.t.Fatal(err)
	}
	return int64(res.ID)
}

func named(name string, lease int64) func(lockpb.Message) {
	return func(m lockpb.Message) { m.With("name", []byte(name)).With("lease", lease) }
}

func (s *lockClient) mustCall(method string, set func(lockpb.Message)) lockpb.Message {
	s.t.Helper()
	m, err := s.call(s.t.Context(), method, set)
	if err != nil {
		s.t.Fatalf("%s: %v", method, err)
	}
	return m
}

// result is the result of a call in the background.
type result struct {
	m   lockpb.Message
	err error
}

// start calls a method in the background and waits until the caller's key exists.
func (s *lockClient) start(ctx context.Context, method, key string, set func(lockpb.Message)) <-chan result {
	s.t.Helper()
	done := make(chan result, 1)
	go func() {
		m, err := s.call(ctx, method, set)
		done <- result{m, err}
	}()
	s.waitKey(key, true)
	return done
}

// waitKey waits until a key exists, or no longer exists.
func (s *lockClient) waitKey(key string, there bool) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	now, err := s.store.Range(ctx, kv.Range{Key: []byte(key)})
	if err != nil {
		s.t.Fatal(err)
	}
	if (now.Count > 0) == there {
		return
	}
	for batch, err := range s.store.Watch(ctx, kv.WatchRequest{Key: []byte(key), Start: now.Revision + 1}) {
		if err != nil {
			s.t.Fatal(err)
		}
		if n := len(batch.Events); n > 0 && (batch.Events[n-1].Type == kv.PutEvent) == there {
			return
		}
	}
}

func (s *lockClient) delete(key []byte) {
	s.t.Helper()
	if _, err := kv.Delete(s.t.Context(), s.store, key); err != nil {
		s.t.Fatal(err)
	}
}

func wantStatus(t *testing.T, err error, code codes.Code, text string) {
	t.Helper()
	if st := status.Convert(err); st.Code() != code || st.Message() != text {
		t.Errorf("%v %q, want %v %q", st.Code(), st.Message(), code, text)
	}
}

func TestLock(t *testing.T) {
	s := newLockClient(t)
	first, second, third := s.grantLease(), s.grantLease(), s.grantLease()
	held := s.mustCall("Lock", named("l", first))
	if key := held.Bytes("key"); string(key) != "l/"+hex(first) {
		t.Errorf("the key is %s", key)
	}
	again := s.mustCall("Lock", named("l", first))
	if string(again.Bytes("key")) != string(held.Bytes("key")) {
		t.Errorf("locked twice: %v", again)
	}
	waiting := s.start(t.Context(), "Lock", "l/"+hex(second), named("l", second))
	last := s.start(t.Context(), "Lock", "l/"+hex(third), named("l", third))
	s.mustCall("Unlock", func(m lockpb.Message) { m.With("key", held.Bytes("key")) })
	got := <-waiting
	if got.err != nil || string(got.m.Bytes("key")) != "l/"+hex(second) {
		t.Fatalf("the second: %v, %v", got.m, got.err)
	}
	if header, _ := got.m.Sub("header"); header.Get(header.Descriptor().Fields().ByName("revision")).Int() != 5 {
		t.Errorf("its header: %v", got.m)
	}
	// The lock must pass on when the lease of the owner ends.
	if _, err := s.store.Revoke(t.Context(), kv.LeaseID(second)); err != nil {
		t.Fatal(err)
	}
	if got := <-last; got.err != nil {
		t.Errorf("the third: %v", got.err)
	}
}

func hex(id int64) string { return strconv.FormatInt(id, 16) }

// TestLockCanceled checks that the key of a canceled call is deleted.
func TestLockCanceled(t *testing.T) {
	s := newLockClient(t)
	first, second := s.grantLease(), s.grantLease()
	s.mustCall("Lock", named("l", first))
	ctx, cancel := context.WithCancel(t.Context())
	waiting := s.start(ctx, "Lock", "l/"+hex(second), named("l", second))
	cancel()
	if got := <-waiting; status.Code(got.err) != codes.Canceled {
		t.Errorf("%v", got.err)
	}
	s.waitKey("l/"+hex(second), false)
	if _, err := kv.Get(t.Context(), s.store, "l/"+hex(first), kv.Strong); err != nil {
		t.Errorf("the owner's key: %v", err)
	}
}

func TestLockErrors(t *testing.T) {
	s := newLockClient(t)
	_, err := s.call(t.Context(), "Lock", named("l", 99))
	wantStatus(t, err, codes.Unknown, "etcdserver: requested lease not found")
	_, err = s.call(t.Context(), "Unlock", func(lockpb.Message) {})
	wantStatus(t, err, codes.Unknown, "etcdserver: key is not provided")
	first, second := s.grantLease(), s.grantLease()
	held := s.mustCall("Lock", named("l", first))
	waiting := s.start(t.Context(), "Lock", "l/"+hex(second), named("l", second))
	s.delete([]byte("l/" + hex(second)))
	s.delete(held.Bytes("key"))
	wantStatus(t, (<-waiting).err, codes.Unknown, "mutex: session is expired")
}

// TestLockWithoutLease checks that the server grants a lease if the request has none.
func TestLockWithoutLease(t *testing.T) {
	s := newLockClient(t)
	s.mustCall("Lock", named("l", 0))
	leases, err := s.store.Leases(t.Context())
	if err != nil || len(leases.IDs) != 1 {
		t.Fatalf("%v, %v", leases, err)
	}
	res, err := s.store.TimeToLive(t.Context(), leases.IDs[0], true)
	if err != nil || res.TTL != time.Minute || len(res.Keys) != 1 || string(res.Keys[0]) != "l/"+hex(int64(res.ID)) {
		t.Errorf("%+v, %v", res, err)
	}
}

// TestLockCompacted checks that a call continues to wait after a compaction.
func TestLockCompacted(t *testing.T) {
	s := newLockClient(t)
	first, second := s.grantLease(), s.grantLease()
	held := s.mustCall("Lock", named("l", first))
	waiting := s.start(t.Context(), "Lock", "l/"+hex(second), named("l", second))
	for range 10 {
		rev := put(t, s.store, "other", "x")
		if _, err := s.store.Compact(t.Context(), kv.Revision(rev)); err != nil {
			t.Fatal(err)
		}
	}
	s.delete(held.Bytes("key"))
	if got := <-waiting; got.err != nil {
		t.Error(got.err)
	}
}

// TestLockRequiresLeader checks that a call that requires a leader fails without one.
func TestLockRequiresLeader(t *testing.T) {
	m := model()
	var leader atomic.Uint64
	leader.Store(1)
	s := &lockClient{t: t, schema: lockpb.New(), store: m}
	s.conn = serve(t, m, func() kv.MemberID { return kv.MemberID(leader.Load()) }, options{gate: gate.Config{NoLeader: 20 * time.Millisecond}})
	s.mustCall("Lock", named("l", s.grantLease()))
	second := s.grantLease()
	ctx := metadata.AppendToOutgoingContext(t.Context(), "hasleader", "true")
	waiting := s.start(ctx, "Lock", "l/"+hex(second), named("l", second))
	leader.Store(0)
	wantStatus(t, (<-waiting).err, codes.Unavailable, "etcdserver: no leader")
	_, err := s.call(ctx, "Lock", named("l", second))
	wantStatus(t, err, codes.Unavailable, "etcdserver: no leader")
}

// TestLockEndsWithServer checks that waiting calls end when the gate is closed.
func TestLockEndsWithServer(t *testing.T) {
	m := model()
	g, conn := serveAPI(t, m, leaderID, options{})
	s := &lockClient{t: t, conn: conn, schema: lockpb.New(), store: m}
	s.mustCall("Lock", named("l", s.grantLease()))
	second := s.grantLease()
	waiting := s.start(t.Context(), "Lock", "l/"+hex(second), named("l", second))
	g.Close()
	wantStatus(t, (<-waiting).err, codes.Unavailable, "etcdserver: server stopped")
	s.waitKey("l/"+hex(second), false)
}

// lastTxn records the latest transaction.
type lastTxn struct {
	*kvtest.Model
	txn atomic.Pointer[kv.Txn]
}

func (s *lastTxn) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	s.txn.Store(&t)
	return s.Model.Txn(ctx, t)
}

func TestLateUnlockLeavesTheNextAcquisition(t *testing.T) {
	store := &lastTxn{Model: model()}
	s := &lockClient{t: t, conn: serve(t, store, leaderID, options{}), schema: lockpb.New(), store: store.Model}
	lease := s.grantLease()
	key := s.mustCall("Lock", named("l", lease)).Bytes("key")
	s.mustCall("Unlock", func(m lockpb.Message) { m.With("key", key) })
	late := store.txn.Load()
	s.mustCall("Lock", named("l", lease))
	if _, err := store.Txn(t.Context(), *late); err != nil {
		t.Fatal(err)
	}
	if _, err := kv.Get(t.Context(), store, key, kv.Strong); err != nil {
		t.Errorf("the key of the second acquisition: %v", err)
	}
}

// The member of a canceled call can be slow to delete its key, while the client repeats the call at
// another member.
func TestLateCleanupLeavesTheHolder(t *testing.T) {
	store := &delayedCleanup{Model: model(), late: make(chan kv.Txn, 1)}
	s := &lockClient{t: t, conn: serve(t, store, leaderID, options{}), schema: lockpb.New(), store: store.Model}
	first, second := s.grantLease(), s.grantLease()
	held := s.mustCall("Lock", named("l", first)).Bytes("key")
	ctx, cancel := context.WithCancel(t.Context())
	waiting := s.start(ctx, "Lock", "l/"+hex(second), named("l", second))
	store.delays.Store(true)
	cancel()
	<-waiting
	late := <-store.late

	s.delete(held)
	key := s.mustCall("Lock", named("l", second)).Bytes("key")
	if _, err := store.Model.Txn(t.Context(), late); err != nil {
		t.Fatal(err)
	}
	if _, err := kv.Get(t.Context(), store, key, kv.Strong); err != nil {
		t.Errorf("the key of the holder: %v", err)
	}
}

// delayedCleanup holds back the next transaction after delays was set.
type delayedCleanup struct {
	*kvtest.Model
	delays atomic.Bool
	late   chan kv.Txn
}

func (s *delayedCleanup) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if s.delays.Swap(false) {
		s.late <- t
		return kv.TxnResult{}, kv.ErrTimeout
	}
	return s.Model.Txn(ctx, t)
}
