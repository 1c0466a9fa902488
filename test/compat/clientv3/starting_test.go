package clientv3

import (
	"context"
	"iter"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/metadata"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
)

func listening(t *testing.T) server.Config {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() }) // a server may have closed it
	return server.Config{Listeners: []net.Listener{l}}
}

func openNode(t *testing.T) *concord.Node {
	node, err := concord.Open(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Close() })
	return node
}

func runServer(t *testing.T, store kv.Store, cluster kv.Cluster, cfg server.Config) {
	s, err := server.New(store, cluster, cfg)
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() { _ = s.Run(t.Context()) })
	t.Cleanup(running.Wait)
}

func clientOf(t *testing.T, members ...server.Config) *clientv3.Client {
	cfg := clientv3.Config{Logger: zap.NewNop()}
	for _, m := range members {
		cfg.Endpoints = append(cfg.Endpoints, m.Listeners[0].Addr().String())
	}
	c, err := clientv3.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// blockedMember answers writes as a follower does whose disk or memory is full.
type blockedMember struct {
	kv.Store
	kv.Cluster
}

func (blockedMember) Txn(context.Context, kv.Txn) (kv.TxnResult, error) {
	return kv.TxnResult{}, kv.ErrNoLeader
}

func (m blockedMember) Status() kv.Status {
	s := m.Cluster.Status()
	s.Blocked = true
	return s
}

func TestUnavailableMemberFailsNoCall(t *testing.T) {
	for name, serve := range map[string]func(*testing.T, *concord.Node, server.Config){
		"starting": func(t *testing.T, _ *concord.Node, cfg server.Config) { t.Cleanup(server.NewStarting(cfg).Stop) },
		"blocked": func(t *testing.T, node *concord.Node, cfg server.Config) {
			runServer(t, blockedMember{node, node}, blockedMember{node, node}, cfg)
		},
	} {
		t.Run(name, func(t *testing.T) {
			node, good, bad := openNode(t), listening(t), listening(t)
			runServer(t, node, node, good)
			serve(t, node, bad)
			c := clientOf(t, good, bad)
			for version := range int64(10) {
				if _, err := c.Put(t.Context(), "a", "b"); err != nil {
					t.Fatal(err)
				}
				if r, err := c.Get(t.Context(), "a"); err != nil || r.Kvs[0].Version != version+1 {
					t.Fatalf("get after put %d: %v, %v", version+1, r, err)
				}
				if _, err := c.Txn(t.Context()).Then(clientv3.OpPut("b", "")).Commit(); err != nil {
					t.Fatal(err)
				}
				if _, err := c.Delete(t.Context(), "b"); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

func TestPutWaitsForStartingMember(t *testing.T) {
	node, cfg := openNode(t), listening(t)
	starting, c := server.NewStarting(cfg), clientOf(t, cfg)
	short, cancel := context.WithTimeout(t.Context(), 5*time.Second) // as etcdctl
	defer cancel()
	if _, err := c.Put(short, "a", "b"); short.Err() == nil {
		t.Errorf("the put has ended before its deadline: %v", err)
	}
	put := make(chan error, 1)
	go func() {
		_, err := c.Put(t.Context(), "a", "b")
		put <- err
	}()
	starting.Stop()
	runServer(t, node, node, cfg)
	if err := <-put; err != nil {
		t.Error(err)
	}
}

// pausedMember has its own data, which never changes. It is blocked once the test says so.
type pausedMember struct {
	kv.Store
	kv.Cluster
	paused  *atomic.Bool
	watched chan struct{}
}

func (m pausedMember) Status() kv.Status {
	s := m.Cluster.Status()
	s.Blocked = m.paused.Load()
	return s
}

func (m pausedMember) Watch(ctx context.Context, r kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	m.watched <- struct{}{}
	return m.Store.Watch(ctx, r)
}

func (m pausedMember) KeepAlive(context.Context, kv.LeaseID) (kv.LeaseResult, error) {
	return kv.LeaseResult{}, kv.ErrNoLeader
}

// After the error "no leader", the client would end all its sessions that require a leader.
func TestRenewalLeavesPausedMember(t *testing.T) {
	node, good, bad := openNode(t), listening(t), listening(t)
	m := pausedMember{node, node, new(atomic.Bool), nil}
	m.paused.Store(true)
	runServer(t, node, node, good)
	runServer(t, m, m, bad)
	lease, err := node.Grant(t.Context(), kv.Grant{TTL: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	c := clientOf(t, bad)
	renewals, err := c.KeepAlive(clientv3.WithRequireLeader(t.Context()), clientv3.LeaseID(lease.ID))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.KeepAliveOnce(shortly(t), clientv3.LeaseID(lease.ID)); err == nil {
		t.Fatal("the paused member has renewed the lease")
	}
	c.SetEndpoints(good.Listeners[0].Addr().String())
	if _, open := <-renewals; !open {
		t.Error("the client has given up the lease")
	}

	own, err := client.New(client.Config{Endpoints: []string{bad.Listeners[0].Addr().String(), good.Listeners[0].Addr().String()}})
	if err != nil {
		t.Fatal(err)
	}
	defer own.Close()
	if _, err := own.KeepAlive(t.Context(), lease.ID); err != nil {
		t.Errorf("Concord's client has not changed the member: %v", err)
	}
}

// shortly returns a context for a call that the client repeats until its end.
func shortly(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	t.Cleanup(cancel)
	return ctx
}

// A waiter for a lock would otherwise become its holder without knowing it.
func TestWatchLeavesPausedMember(t *testing.T) {
	node, behind, good, bad := openNode(t), openNode(t), listening(t), listening(t)
	m := pausedMember{behind, behind, new(atomic.Bool), make(chan struct{}, 100)}
	runServer(t, node, node, good)
	runServer(t, m, m, bad)
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	c := clientOf(t, bad)
	watches := []clientv3.WatchChan{c.Watch(ctx, "a", clientv3.WithRev(1)), c.Watch(clientv3.WithRequireLeader(ctx), "a", clientv3.WithRev(1))}
	<-m.watched
	<-m.watched
	c.SetEndpoints(bad.Listeners[0].Addr().String(), good.Listeners[0].Addr().String())

	m.paused.Store(true)
	if _, err := node.Put(ctx, "a", "b"); err != nil {
		t.Fatal(err)
	}
	for i := range 4 { // new streams, of which some start at the paused member
		stream := metadata.AppendToOutgoingContext(ctx, "stream", strconv.Itoa(i))
		watches = append(watches, c.Watch(stream, "a", clientv3.WithRev(1)))
	}
	for i, w := range watches {
		if r := <-w; len(r.Events) != 1 {
			t.Errorf("watch %d has %d events and the error %v, want the put", i, len(r.Events), r.Err())
		}
	}
	if len(m.watched) > 0 {
		t.Errorf("the paused member has accepted %d new watches", len(m.watched))
	}
}
