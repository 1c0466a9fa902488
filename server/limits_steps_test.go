package server

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/sys/workqueue"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/poll"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// crowdedMember is a member whose queues become full as soon as a client has written.
type crowdedMember struct {
	*concord.Node
	isFull        atomic.Bool
	refusedCalls  atomic.Int64
	refusedLogins atomic.Int64 // how many more logins it refuses
}

func (m *crowdedMember) refuses(ctx context.Context) bool {
	if !m.isFull.Load() || kv.CallerOf(ctx) == nil || workqueue.HasStarted(ctx) {
		return false
	}
	m.refusedCalls.Add(1)
	return true
}

// Grant passes no queue, but changes the cluster.
func (m *crowdedMember) Grant(ctx context.Context, g kv.Grant) (kv.LeaseResult, error) {
	m.isFull.Store(true)
	return m.Node.Grant(ctx, g)
}

func (m *crowdedMember) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if m.refuses(ctx) {
		return kv.RangeResult{}, kv.ErrOverloaded
	}
	return m.Node.Range(ctx, r)
}

func (m *crowdedMember) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if m.refuses(ctx) {
		return kv.TxnResult{}, kv.ErrOverloaded
	}
	if !t.ReadOnly() {
		m.isFull.Store(true)
	}
	return m.Node.Txn(ctx, t)
}

func (m *crowdedMember) CheckPassword(ctx context.Context, user, password string) (uint64, error) {
	if m.refusedLogins.Add(-1) >= 0 {
		return 0, kv.ErrOverloaded
	}
	return m.Node.CheckPassword(ctx, user, password)
}

func startCrowded(t *testing.T, cfg Config) (*crowdedMember, *Server, *grpc.ClientConn) {
	node, err := concord.Open(t.Context(), t.TempDir())
	must(t, err)
	t.Cleanup(func() { must(t, node.Close()) })
	m := &crowdedMember{Node: node}
	s := runServer(t, m, m, cfg, func(*Server) {})
	conn, err := grpc.NewClient(s.Addrs()[0].String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return m, s, conn
}

// Each call writes its key, waits for the holder, and then reads again.
func TestAdmittedLocksFinish(t *testing.T) {
	t.Parallel()
	m, s, _ := startCrowded(t, Config{})
	web := webClientOf(s)
	for _, path := range []string{"/v3/lock/lock", "/v3/election/campaign", "/v1/locks/a?wait=1m", "/v1/locks/a?wait=1m&value=v"} {
		_, err := m.Node.Txn(t.Context(), kv.Txn{Success: []kv.Op{{Kind: kv.OpDelete, Key: []byte("a/"), End: []byte("a0")}}})
		must(t, err)
		lease, err := m.Grant(t.Context(), kv.Grant{TTL: time.Hour})
		must(t, err)
		_, err = m.Node.Txn(t.Context(), kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: []byte("a/" + lease.ID.String()), Lease: lease.ID}}})
		must(t, err)
		m.isFull.Store(false)
		body, result := `{"name":"YQ=="}`, make(chan string, 1)
		if strings.HasPrefix(path, "/v1/") {
			body = ""
		}
		go func() {
			code, text := web.exchange(t.Context(), http.MethodPost, path, strings.NewReader(body))
			result <- fmt.Sprint(code, " ", text)
		}()
		poll.Until(t, "the key of the waiter", func() bool {
			keys, _ := m.Node.Range(t.Context(), kv.Range{Key: []byte("a/"), End: []byte("a0")}) // an error counts no keys
			return keys.Count == 2 || len(result) > 0
		})
		_, err = m.Revoke(t.Context(), lease.ID)
		must(t, err)
		if got := <-result; !strings.HasPrefix(got, "200") {
			t.Errorf("%s: %s", path, got)
		}
	}
}

// The member renews the short TTL of a waiter whose lease is long.
func TestAdmittedWaiterKeepsItsPlace(t *testing.T) {
	t.Parallel()
	m, s, _ := startCrowded(t, Config{})
	holder, err := coord.Acquire(t.Context(), m.Node, "a")
	must(t, err)
	result := make(chan int, 1)
	go func() {
		code, _ := webClientOf(s).exchange(t.Context(), http.MethodPost, "/v1/locks/a?wait=1m&ttl=1h", strings.NewReader(""))
		result <- code
	}()
	poll.Until(t, "a renewal of the waiter's key", func() bool {
		keys, _ := m.Node.Range(t.Context(), kv.Range{Key: []byte("a/"), End: []byte("a0")}) // an error finds no keys
		isRenewed := slices.ContainsFunc(keys.KVs, func(k kv.KeyValue) bool { return k.Version > 1 })
		return isRenewed || m.refusedCalls.Load() > 0
	})
	must(t, holder.Release(t.Context()))
	if code, refused := <-result, m.refusedCalls.Load(); code != http.StatusOK || refused > 0 {
		t.Errorf("got the status %d after %d refused steps", code, refused)
	}
}

func TestAdmittedRequestsWithSeveralStepsFinish(t *testing.T) {
	t.Parallel()
	m, s, _ := startCrowded(t, Config{Limits: kv.Limits{Ops: 16}})
	web := webClientOf(s)
	if code, text := web.exchange(t.Context(), "PUT", "/v1/cluster/history", strings.NewReader(`{"enabled":true}`)); code != http.StatusOK {
		t.Fatal(text)
	}
	var many kv.Txn
	for i := range 50 {
		many.Success = append(many.Success, kv.Op{Kind: kv.OpPut, Key: fmt.Append(nil, "many/", i)})
	}
	written, err := m.Node.Txn(t.Context(), many)
	must(t, err)
	for _, id := range []kv.LeaseID{1, 2, 3} {
		_, err := m.Node.Grant(t.Context(), kv.Grant{ID: id, TTL: time.Hour})
		must(t, err)
	}
	for _, r := range []struct{ method, path, body string }{
		{"PUT", "/v1/keys/json", `{"a":1}`},
		{"PATCH", "/v1/keys/json", `{"b":2}`},
		{"POST", "/v1/history/undo", fmt.Sprintf(`{"revisions":[%d]}`, written.Revision)},
		{"POST", "/v1/locks/a", ""},
		{"POST", "/v1/locks/b?request-id=0123456789abcdef:1", ""},
		{"POST", "/v1/locks/c?lease=1", ""},
		{"DELETE", "/v1/locks/c?lease=1&keep-lease", ""},
		{"PUT", "/v1/services/web/1", `{"address":"192.0.2.1","port":80}`},
		{"DELETE", "/v1/services/web/1", ""},
		{"POST", "/v1/queues/q", `{"data":"job"}`},
		{"POST", "/v1/queue-claims/q?lease=2", ""},
		{"PATCH", "/v1/queue-claims/q?lease=2&retry-delay=0&interrupted", `{}`},
		{"POST", "/v1/queue-claims/q?lease=3", ""},
		{"DELETE", "/v1/queue-claims/q?lease=3", ""},
	} {
		m.isFull.Store(false)
		code, text := web.exchange(t.Context(), r.method, r.path, strings.NewReader(r.body))
		if refused := m.refusedCalls.Swap(0); code >= http.StatusMultipleChoices || refused > 0 || !m.isFull.Load() {
			t.Errorf("%s %s: %d steps were refused; has written: %v; response: %d %s", r.method, r.path, refused, m.isFull.Load(), code, text)
		}
	}
}

// asEtcdClient adds the header of etcd's Go client.
func asEtcdClient(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "client-api-version", "3.7")
}

func TestLoginOfAnEtcdClientOutlastsAFullQueue(t *testing.T) {
	t.Parallel()
	m, _, conn := startCrowded(t, Config{})
	logIn := func(ctx context.Context, refusals int64) codes.Code {
		m.refusedLogins.Store(refusals)
		_, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: "a", Password: "b"})
		return status.Code(err)
	}
	if got, want := logIn(asEtcdClient(t.Context()), 2), logIn(t.Context(), 0); got != want {
		t.Errorf("after a short overload: got %v, want %v as without one", got, want)
	}
	if got := logIn(t.Context(), 1); got != codes.ResourceExhausted {
		t.Errorf("Concord's client: got %v, want a refusal", got)
	}
	ctx, cancel := context.WithTimeout(asEtcdClient(t.Context()), 2*time.Second)
	defer cancel()
	if got := logIn(ctx, 1000); got != codes.Unavailable {
		t.Errorf("during a long overload: got %v, want Unavailable", got)
	}
}

func TestRateDelaysTheCallsOfAReconnection(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		p := newMemberServerWith(t, concordtest.Start(t, 1).Node(0), Config{Clients: ClientLimits{Rate: 0.1}})
		defer func() { must(t, p.end()) }()
		ctx, cancel := context.WithCancel(asEtcdClient(t.Context()))
		defer cancel()
		exhaustRate := func() {
			for err := error(nil); status.Code(err) != codes.ResourceExhausted; {
				_, err = pb.NewKVClient(p.conn).Range(ctx, &pb.RangeRequest{Key: []byte("a")})
			}
		}
		exhaustRate()
		if _, err := pb.NewAuthClient(p.conn).Authenticate(ctx, new(pb.AuthenticateRequest)); status.Code(err) != codes.FailedPrecondition {
			t.Errorf("login: got %v, want that authentication is off", err)
		}
		for method, request := range map[string]any{
			pb.Watch_Watch_FullMethodName:          paddedRequest("\x0a\x03\x0a\x01a", 0), // watches the key "a"
			pb.Lease_LeaseKeepAlive_FullMethodName: &pb.LeaseKeepAliveRequest{ID: 1},
		} {
			exhaustRate()
			stream, err := p.conn.NewStream(ctx, bothWays, method)
			must(t, err)
			_ = stream.SendMsg(request) // RecvMsg returns the cause of a failure
			if err := stream.RecvMsg(new(emptypb.Empty)); err != nil {
				t.Errorf("%s: %v", method, err)
			}
		}
	})
}
