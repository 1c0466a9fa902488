package clientv3

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
)

// After a reconnection, the client logs in and opens its streams while other programs of the same
// user and address exhaust the rate limit.
func TestWatchAndMutexSurviveAReconnectionAboveTheRate(t *testing.T) {
	const ttl = 8 * time.Second
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	node, cfg := openNode(t), listening(t)
	cfg.Clients = server.ClientLimits{Rate: 20}
	runServer(t, node, node, cfg)
	anonymous := clientOf(t, cfg)
	check(anonymous.UserAdd(ctx, "root", "a password"))
	check(anonymous.UserGrantRole(ctx, "root", "root"))
	check(anonymous.AuthEnable(ctx))
	var conn atomic.Pointer[net.Conn]
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		conn.Store(&c)
		return c, err
	}
	c, err := clientv3.New(clientv3.Config{
		Endpoints: anonymous.Endpoints(), Username: "root", Password: "a password", Logger: zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial)},
	})
	check(nil, err)
	defer c.Close()
	session, err := concurrency.NewSession(c, concurrency.WithTTL(int(ttl.Seconds())))
	check(nil, err)
	mutex := concurrency.NewMutex(session, "lock")
	check(nil, mutex.Lock(ctx))
	events := c.Watch(ctx, "k", clientv3.WithCreatedNotify())
	<-events

	loading, endLoad := context.WithTimeout(ctx, ttl+2*time.Second)
	defer endLoad()
	var load sync.WaitGroup
	var refusals atomic.Int64
	for _, sender := range []*clientv3.Client{anonymous, c} {
		load.Go(func() {
			for ; loading.Err() == nil; time.Sleep(time.Millisecond) {
				if _, err := sender.Get(loading, "k"); errors.Is(err, rpctypes.ErrTooManyRequests) && refusals.Add(1) == 500 {
					_ = (*conn.Load()).Close() // the client reconnects
				}
			}
		})
	}
	load.Wait()
	if refusals.Load() < 500 {
		t.Fatalf("only %d requests were refused, so the connection was not broken", refusals.Load())
	}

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
