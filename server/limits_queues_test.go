package server

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/concord-kv/concord/internal/api/etcdapi/gateway"
	"github.com/concord-kv/concord/internal/server/grpcwire"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/test/harness/poll"
)

// renewalStore counts renewals. Each renewal waits until the channel proceed is closed.
type renewalStore struct {
	kv.Store
	proceed chan struct{}
	done    atomic.Int64
}

func (s *renewalStore) KeepAlive(ctx context.Context, id kv.LeaseID) (kv.LeaseResult, error) {
	select {
	case <-s.proceed:
	case <-ctx.Done():
	}
	s.done.Add(1)
	return kv.LeaseResult{ID: id}, nil
}

func serveRenewals(t *testing.T) (*Server, *renewalStore) {
	store := &renewalStore{Store: kvtest.NewModel(kv.Limits{}), proceed: make(chan struct{})}
	return runServer(t, store, leaderCluster{}, Config{}, func(*Server) {}), store
}

// queuedMemory returns the memory of all connections in addition to their calls.
func queuedMemory(s *Server) int64 { return s.limits.Usage().ConnectionBytes }

func TestQueuesOfStreams(t *testing.T) {
	t.Parallel()
	s, store := serveRenewals(t)
	conn, err := grpc.NewClient(s.Addrs()[0].String(), grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(64<<10))
	must(t, err)
	defer conn.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stream, err := pb.NewLeaseClient(conn).LeaseKeepAlive(ctx)
	must(t, err)
	const requests = 10_000 // their responses are larger than the window, but do not block the handler
	send := func() {
		for id := range int64(requests) {
			must(t, stream.Send(&pb.LeaseKeepAliveRequest{ID: id + 1}))
		}
	}
	send()
	poll.Until(t, "the requests to count", func() bool { return queuedMemory(s) > requests*grpcwire.RequestOverhead*9/10 })

	close(store.proceed)
	poll.Until(t, "all renewals", func() bool { return store.done.Load() == requests })
	poll.Until(t, "the responses to count", func() bool { return queuedMemory(s) > 32<<10 }) // 53 KiB exceed the window
	for id := range int64(requests) {
		if resp, err := stream.Recv(); err != nil || resp.ID != id+1 {
			t.Fatalf("response %v (error %v), want the response for lease %d", resp, err, id+1)
		}
	}
	poll.Until(t, "empty queues after the client has read", func() bool { return queuedMemory(s) == 0 })

	send()
	poll.Until(t, "the further messages to count", func() bool { return queuedMemory(s) > 0 })
	cancel()
	poll.Until(t, "empty queues after the end of the stream", func() bool { return queuedMemory(s) == 0 })
}

// The gateway must not read far more requests than the handler has received.
func TestQueuesOfTheGateway(t *testing.T) {
	t.Parallel()
	s, store := serveRenewals(t)
	c, err := net.Dial("tcp", s.Addrs()[0].String())
	must(t, err)
	defer c.Close()
	const requests = 1000
	body := strings.Repeat(`{"ID":1}`, requests)
	_, err = fmt.Fprintf(c, "POST /v3/lease/keepalive HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
	must(t, err)
	poll.Until(t, "a full window", func() bool { return s.gateway.QueuedRequests() == gateway.WindowMessages })
	close(store.proceed)
	responses, err := io.ReadAll(c)
	if n := strings.Count(string(responses), `"ID":"1"`); err != nil || n != requests {
		t.Errorf("%d responses (error %v), want %d", n, err, requests)
	}
}

func TestLongHeadersCount(t *testing.T) {
	t.Parallel()
	s, _ := serveRenewals(t)
	c, err := net.Dial("tcp", s.Addrs()[0].String())
	must(t, err)
	defer c.Close()
	const size = 50 << 10
	_, err = fmt.Fprintf(c, "GET /version HTTP/1.1\r\nHost: localhost\r\nX-Long: %s", strings.Repeat("x", size))
	must(t, err)
	poll.Until(t, "the header to count", func() bool { return queuedMemory(s) > size })
	_, err = io.WriteString(c, "\r\n\r\n")
	must(t, err)
	poll.Until(t, "the end of the request", func() bool { return queuedMemory(s) == 0 })
}
