package clientv3

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
)

// Other programs of the same user and address exhaust the rate limit.
func TestWatchAndMutexSurviveAReconnectionAboveTheRate(t *testing.T) {
	node, cfg := openNode(t), listening(t)
	cfg.Clients = server.ClientLimits{Rate: 20}
	runServer(t, node, node, cfg)
	anonymous := clientOf(t, cfg)
	reconnectDuringLoad(t, node, anonymous, func(c *clientv3.Client) (senders []sender) {
		for _, from := range []*clientv3.Client{anonymous, c} {
			senders = append(senders, func(ctx context.Context) error {
				time.Sleep(time.Millisecond)
				_, err := from.Get(ctx, "k")
				return err
			})
		}
		return senders
	})
}

// slowMember needs a second for each put of the key "load", and does not store its value.
type slowMember struct{ *concord.Node }

func (m slowMember) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if len(t.Success) == 1 && string(t.Success[0].Key) == "load" {
		time.Sleep(time.Second)
		t.Success[0].Value = nil
	}
	return m.Node.Txn(ctx, t)
}

// MemoryUsage reports a limit of 64 MiB. A real limit would also count the clients of the test.
func (slowMember) MemoryUsage() kv.MemoryStats { return kv.MemoryStats{Limit: 64 << 20} }

// Other programs of the same user and address exhaust the memory of clients.
func TestWatchAndMutexSurviveAReconnectionInAnOverload(t *testing.T) {
	node, cfg := openNode(t), listening(t)
	runServer(t, slowMember{node}, slowMember{node}, cfg)
	anonymous := clientOf(t, cfg)
	value := strings.Repeat("v", 30_000)
	reconnectDuringLoad(t, node, anonymous, func(*clientv3.Client) (senders []sender) {
		for range 4 {
			from, err := clientv3.New(asRoot(anonymous))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = from.Close() })
			senders = append(senders, slices.Repeat([]sender{func(ctx context.Context) error {
				time.Sleep(rand.N(time.Second))
				_, err := from.Put(ctx, "load", value)
				return err
			}}, 200)...)
		}
		return senders
	})
}

func asRoot(like *clientv3.Client) clientv3.Config {
	return clientv3.Config{Endpoints: like.Endpoints(), Username: "root", Password: "a password", Logger: zap.NewNop()}
}

// A sender makes one request of a load.
type sender func(context.Context) error

// reconnectDuringLoad breaks the connection of a client, so that it must log in and open its
// streams while the member refuses requests. sendersFor receives this client.
func reconnectDuringLoad(t *testing.T, node *concord.Node, anonymous *clientv3.Client, sendersFor func(*clientv3.Client) []sender) {
	const ttl = 8 * time.Second
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	check(anonymous.UserAdd(ctx, "root", "a password"))
	check(anonymous.UserGrantRole(ctx, "root", "root"))
	check(anonymous.AuthEnable(ctx))
	var conn atomic.Pointer[net.Conn]
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		conn.Store(&c)
		return c, err
	}
	cfg := asRoot(anonymous)
	cfg.DialOptions = []grpc.DialOption{grpc.WithContextDialer(dial)}
	c, err := clientv3.New(cfg)
	check(nil, err)
	defer c.Close()
	session, err := concurrency.NewSession(c, concurrency.WithTTL(int(ttl.Seconds())))
	check(nil, err)
	mutex := concurrency.NewMutex(session, "lock")
	check(nil, mutex.Lock(ctx))
	events := c.Watch(ctx, "k", clientv3.WithCreatedNotify())
	<-events

	senders := sendersFor(c)
	loading, endLoad := context.WithTimeout(ctx, ttl+2*time.Second)
	defer endLoad()
	var load sync.WaitGroup
	var refusals atomic.Int64
	for _, send := range senders {
		load.Go(func() {
			for loading.Err() == nil {
				if err := send(loading); errors.Is(err, rpctypes.ErrTooManyRequests) && refusals.Add(1) == 500 {
					_ = (*conn.Load()).Close() // the client reconnects
				}
			}
		})
	}
	load.Wait()
	if refusals.Load() < 500 {
		t.Fatalf("only %d requests were refused, so the connection was not broken", refusals.Load())
	}
	t.Logf("%d requests were refused", refusals.Load())

	check(kv.Put(ctx, node, "k", "after"))
	if change := <-events; len(change.Events) != 1 {
		t.Errorf("the watch has ended: %v", change.Err())
	}
	held, err := node.Range(ctx, kv.Range{Key: []byte(mutex.Key())})
	check(nil, err)
	select {
	case <-session.Done():
		t.Error("the session has ended")
	default:
		if len(held.KVs) == 0 {
			t.Error("the mutex is lost")
		}
	}
}
