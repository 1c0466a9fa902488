package server_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// The texts and times in this file are those of etcd; see test/compat/failures.
const (
	etcdWait     = 7 * time.Second
	timedOutText = "etcdserver: request timed out"
	deadlineText = "context deadline exceeded"
	noLeaderText = "etcdserver: no leader"
	keyRequest   = `{"key":"YQ=="}`
	leaseRequest = `{"ID":"1"}`
)

// gatewayCall returns a function that sends a request, and returns the response or error as text.
func gatewayCall(addr, path, body string, requiresLeader bool) func() string {
	return func() string {
		r, err := http.NewRequest(http.MethodPost, "http://"+addr+"/v3/"+path, strings.NewReader(body))
		if err != nil {
			return err.Error()
		}
		r.Close = true
		if requiresLeader {
			r.Header.Set("Grpc-Metadata-Hasleader", "true")
		}
		resp, err := virtual.Transport().RoundTrip(r)
		if err != nil {
			return err.Error()
		}
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		return fmt.Sprintf("%s %s %v", resp.Status, text, err)
	}
}

// expectAfter checks the result of a call, and its duration in whole seconds.
func expectAfter(t *testing.T, what string, wait time.Duration, want string, call func() string) {
	t.Helper()
	began := time.Now()
	got := call()
	if took := time.Since(began); took.Truncate(time.Second) != wait || !strings.Contains(got, want) {
		t.Errorf("%s: got %q after %v, want %q after %v", what, got, took, want, wait)
	}
}

// cutOffMember is a follower that has just lost contact with the others. Lease 1 exists.
type cutOffMember struct {
	*concordtest.Cluster
	follower          int
	addr, healthyAddr string
	stop              func()
}

func cutOffFollower(t *testing.T) cutOffMember {
	c := concordtest.Start(t, 3, concord.Timing(100*time.Millisecond, time.Second))
	leader := c.Leader()
	follower := (leader + 1) % 3
	must(c.Node(follower).Grant(t.Context(), kv.Grant{ID: 1, TTL: time.Hour}))(t)
	addrs, stop := start(t, c.Node(follower), c.Node(follower), server.Config{})
	healthy, _ := start(t, c.Node(leader), c.Node(leader), server.Config{})
	m := cutOffMember{Cluster: c, follower: follower, addr: addrs[0].String(), healthyAddr: healthy[0].String(), stop: stop}
	m.cut()
	return m
}

func (m cutOffMember) cut() {
	m.Partition([]int{m.follower}, []int{(m.follower + 1) % 3, (m.follower + 2) % 3})
}

func TestGatewayWaitsForLeader(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := cutOffFollower(t)
		for _, c := range []struct{ path, body, want string }{
			{"lease/keepalive", leaseRequest, noLeaderText}, // is sent to the lost leader
			{"lease/keepalive", leaseRequest, noLeaderText},
			{"lease/timetolive", leaseRequest, noLeaderText},
			{"lease/grant", `{"TTL":60}`, deadlineText},
			{"lease/revoke", leaseRequest, deadlineText},
			{"kv/range", keyRequest, timedOutText},
			{"kv/txn", `{}`, timedOutText},
			{"kv/put", keyRequest, deadlineText},
			{"kv/deleterange", keyRequest, deadlineText},
			{"kv/compaction", `{"revision":1}`, deadlineText},
			{"lock/lock", `{"name":"YQ==","lease":1}`, deadlineText},
			{"auth/authenticate", `{"name":"a","password":"b"}`, timedOutText},
			{"auth/status", `{}`, deadlineText},
			{"maintenance/alarm", `{}`, deadlineText},
			{"cluster/member/list", `{"linearizable":true}`, timedOutText},
		} {
			expectAfter(t, c.path, etcdWait, c.want, gatewayCall(m.addr, c.path, c.body, false))
			expectAfter(t, c.path+" that requires a leader", 0, noLeaderText, gatewayCall(m.addr, c.path, c.body, true))
		}
		expectAfter(t, "status", 0, "503 Service", gatewayCall(m.addr, "maintenance/status", `{}`, true))
		expectAfter(t, "watch", 0, "503 Service", gatewayCall(m.addr, "watch", `{"create_request":`+keyRequest+`}`, true))
		expectAfter(t, "local read", 0, "200 OK", gatewayCall(m.addr, "kv/range", `{"key":"YQ==","serializable":true}`, false))
	})
}

func TestGRPCWaitsForLeader(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := cutOffFollower(t)
		plain := dial(t, m.addr, insecure.NewCredentials())
		put := func() string {
			return fmt.Sprint(pb.NewKVClient(plain).Put(t.Context(), &pb.PutRequest{Key: []byte("a")}))
		}
		if got := put(); !strings.Contains(got, timedOutText) {
			t.Errorf("put to the lost leader: got %q, want %q", got, timedOutText)
		}
		expectAfter(t, "put", etcdWait, deadlineText, put)
		list := func(ctx context.Context, conn *grpc.ClientConn) func() string {
			return func() string {
				return fmt.Sprint(pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{Linearizable: true}))
			}
		}
		ofEtcd := metadata.AppendToOutgoingContext(t.Context(), "client-api-version", "3.7")
		java := dial(t, m.addr, insecure.NewCredentials(), grpc.WithUserAgent("grpc-java-netty/1.60"))
		expectAfter(t, "etcd's Go client", etcdWait, timedOutText, list(ofEtcd, plain))
		expectAfter(t, "another language", etcdWait, timedOutText, list(t.Context(), java))
		expectAfter(t, "released client of Concord", 0, noLeaderText, list(t.Context(), plain))
	})
}

func openEtcdWatch(ctx context.Context, t *testing.T, conn *grpc.ClientConn) pb.Watch_WatchClient {
	stream := must(pb.NewWatchClient(conn).Watch(ctx))(t)
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("a")}}
	_ = stream.Send(&pb.WatchRequest{RequestUnion: create}) // Recv returns the reason of a failure
	return stream
}

func TestWatchStartsWithoutLeader(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := cutOffFollower(t)
		conn := dial(t, m.addr, insecure.NewCredentials())
		if got := fmt.Sprint(openEtcdWatch(t.Context(), t, conn).Recv()); !strings.Contains(got, timedOutText) {
			t.Errorf("watch that asks the lost leader: got %q, want %q", got, timedOutText)
		}
		stream := openEtcdWatch(t.Context(), t, conn)
		created := must(stream.Recv())(t)
		must(m.Node((m.follower+1)%3).Put(t.Context(), "a", "b"))(t)
		m.Heal()
		if got := must(stream.Recv())(t); len(got.Events) != 1 || got.Events[0].Kv.ModRevision != created.Header.Revision+1 {
			t.Errorf("got %v after %v, want the put at the next revision", got, created)
		}
	})
}

// etcd's client can log in at one member, and use the token at another.
func TestUnknownTokenWaitsForLeader(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m, ctx := cutOffFollower(t), t.Context()
		m.Heal()
		node := m.Node(m.follower)
		must(node.AddUser(ctx, kv.NewUser{Name: "root", Hash: cheapHashes["pw-root"]}))(t)
		must(node.AddRole(ctx, "root"))(t)
		must(node.GrantRole(ctx, "root", "root"))(t)
		must(node.EnableAuth(ctx))(t)
		m.cut()
		time.Sleep(10 * time.Second)
		ctx = metadata.AppendToOutgoingContext(ctx, "client-api-version", "3.7", "token", "new.1000")
		conn := dial(t, m.addr, insecure.NewCredentials())
		expectAfter(t, "grant", etcdWait, timedOutText, func() string {
			return fmt.Sprint(pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 60}))
		})
		expectAfter(t, "watch", etcdWait, timedOutText, func() string { return fmt.Sprint(openEtcdWatch(ctx, t, conn).Recv()) })
	})
}

// The member gives up its own waiting writes five election timeouts after the loss of its leader.
func TestWaitingWriteRunsOnceWhenLeaderReturns(t *testing.T) {
	for _, delay := range []time.Duration{3 * time.Second, 10 * time.Second} {
		virtual.Subtest(t, delay.String(), func(t *testing.T) {
			m := cutOffFollower(t)
			time.Sleep(delay)
			time.AfterFunc(4500*time.Millisecond, m.Heal)
			if got := gatewayCall(m.addr, "kv/put", keyRequest, false)(); !strings.HasPrefix(got, "200") {
				t.Fatalf("got %s, want success", got)
			}
			if got := must(m.Node(m.Leader()).Range(t.Context(), kv.Range{Key: []byte("a")}))(t); got.KVs[0].Version != 1 {
				t.Errorf("got %+v, want version 1", got.KVs)
			}
		})
	}
}

func TestOwnClientLeavesMemberWithoutLeaderAtOnce(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m, ctx := cutOffFollower(t), t.Context()
		time.Sleep(10 * time.Second)
		errorOf := func(_ any, err error) error { return err }
		for name, call := range map[string]func(*client.Client) error{
			"put":     func(c *client.Client) error { return errorOf(kv.Put(ctx, c, "a", "b")) },
			"delete":  func(c *client.Client) error { return errorOf(kv.Delete(ctx, c, "a")) },
			"range":   func(c *client.Client) error { return errorOf(c.Range(ctx, kv.Range{Key: []byte("a")})) },
			"grant":   func(c *client.Client) error { return errorOf(c.Grant(ctx, kv.Grant{TTL: time.Hour})) },
			"renew":   func(c *client.Client) error { return errorOf(c.KeepAlive(ctx, 1)) },
			"members": func(c *client.Client) error { return errorOf(c.Members(ctx)) },
			"alarms":  func(c *client.Client) error { return errorOf(c.Alarms(ctx)) },
		} {
			c := must(client.New(client.Config{Endpoints: []string{m.addr, m.healthyAddr}}))(t)
			expectAfter(t, name, 0, "<nil>", func() string { return fmt.Sprint(call(c)) })
			_ = c.Close()
		}
	})
}

func TestStopEndsWaitingCalls(t *testing.T) {
	for path, want := range map[string]string{"lease/revoke": "server stopped", "lease/keepalive": "EOF"} {
		virtual.Subtest(t, path, func(t *testing.T) {
			m := cutOffFollower(t)
			time.Sleep(10 * time.Second)
			ended := make(chan struct{})
			go func() {
				defer close(ended)
				expectAfter(t, path, time.Second, want, gatewayCall(m.addr, path, leaseRequest, false))
			}()
			time.Sleep(time.Second)
			m.stop()
			<-ended
		})
	}
}

// stalledFollower cannot write its log: transactions hang, and renewals are rejected.
type stalledFollower struct {
	kv.Store
	kv.Cluster
}

func (stalledFollower) Status() kv.Status {
	return kv.Status{Cluster: 1, Member: 1, Leader: 2, Blocked: true}
}

func (s stalledFollower) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	select {
	case <-ctx.Done():
		return kv.TxnResult{}, ctx.Err()
	case <-time.After(time.Minute):
		return s.Store.Txn(ctx, t)
	}
}

func (stalledFollower) KeepAlive(context.Context, kv.LeaseID) (kv.LeaseResult, error) {
	return kv.LeaseResult{}, kv.ErrNoLeader
}

func TestCallsAtStalledFollowerTimeOut(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := stalledFollower{Store: kvtest.NewModel(kv.Limits{})}
		addrs, _ := start(t, m, m, server.Config{})
		addr := addrs[0].String()
		expectAfter(t, "put", etcdWait, timedOutText, gatewayCall(addr, "kv/put", keyRequest, false))
		expectAfter(t, "renewal", etcdWait, noLeaderText, gatewayCall(addr, "lease/keepalive", leaseRequest, false))
		expectAfter(t, "large put", time.Minute, "<nil>", func() string {
			large := &pb.PutRequest{Key: []byte("a"), Value: make([]byte, 2<<20)}
			_, err := pb.NewKVClient(dial(t, addr, insecure.NewCredentials())).Put(t.Context(), large)
			return fmt.Sprint(err)
		})
	})
}

func TestStartingMemberHoldsGatewayRequests(t *testing.T) {
	t.Parallel()
	l := virtual.Listen(t)
	defer l.Close()
	const wait = 200 * time.Millisecond
	defer server.NewStarting(server.Config{Listeners: []net.Listener{l}, Etcd: server.EtcdConfig{RequestTimeout: wait}}).Stop()
	began := time.Now()
	got := gatewayCall(l.Addr().String(), "lease/keepalive", leaseRequest, false)()
	if took := time.Since(began); took < wait || !strings.Contains(got, `"code":14`) {
		t.Errorf("got %q after %v, want the code 14 after %v", got, took, wait)
	}
}

// openWatches counts the watches of a store.
type openWatches struct {
	kv.Store
	count atomic.Int64
}

func (s *openWatches) Watch(ctx context.Context, r kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	s.count.Add(1)
	context.AfterFunc(ctx, func() { s.count.Add(-1) })
	return s.Store.Watch(ctx, r)
}

func TestWatchEndsWithItsClientAfterPipelinedBytes(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		store := &openWatches{Store: kvtest.NewModel(kv.Limits{})}
		addrs, _ := start(t, store, led(), server.Config{})
		const body = `{"create_request":` + keyRequest + `}`
		for _, rest := range []string{
			fmt.Sprintf("Content-Length: %d\r\n\r\n%s", len(body), body),
			fmt.Sprintf("%s%x\r\n%s\r\n%s", chunkedHeader, len(body), body, lastChunk),
		} {
			c := must(virtual.Dial(t.Context(), addrs[0].String()))(t)
			must(io.WriteString(c, "POST /v3/watch HTTP/1.1\r\nHost: localhost\r\n"+rest))(t)
			must(http.ReadResponse(bufio.NewReader(c), nil))(t)
			time.Sleep(2 * time.Minute)
			before := store.count.Load()
			_, err := io.WriteString(c, "GET")
			time.Sleep(time.Second)
			err = errors.Join(err, c.Close())
			time.Sleep(2 * time.Minute)
			if after := store.count.Load(); err != nil || before != 1 || after != 0 {
				t.Fatalf("got %d watches before the disconnect and %d after it (%v), want 1 and 0", before, after, err)
			}
		}
	})
}
