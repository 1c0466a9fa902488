package server_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// Requests with heldKey stay in a holdingStore until the test ends. Both keys have one byte.
const heldKey, passingKey = "h", "p"

// holdingStore holds requests. A value that is a number announces a result of this size.
type holdingStore struct {
	kv.Store
	held atomic.Int64
}

func (s *holdingStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	op := t.Success[0]
	if size, err := strconv.ParseInt(string(op.Value), 10, 64); err == nil {
		if err := t.Reserve(size); err != nil {
			return kv.TxnResult{}, err
		}
	}
	if string(op.Key) == heldKey {
		s.held.Add(1)
		<-ctx.Done()
	}
	return s.Store.Txn(ctx, t)
}

// withMemory returns a member that reports a fixed use of memory.
func withMemory(used, limit int64) *statsCluster {
	c := &statsCluster{figures: kv.Stats{Memory: kv.MemoryStats{Used: used, Limit: limit}}}
	c.leader.Store(1)
	return c
}

// poolClient sends requests of exact sizes.
type poolClient struct {
	*browser
	addr  net.Addr
	conn  *grpc.ClientConn
	calls pb.KVClient
	store *holdingStore
}

// startPools starts a server with 4 MiB for each kind of large requests.
func startPools(t *testing.T, memoryLimit int64) poolClient {
	return startPoolsOf(t, withMemory(0, memoryLimit))
}

func startPoolsOf(t *testing.T, member *statsCluster) poolClient {
	store := &holdingStore{Store: kvtest.NewModel(kv.Limits{})}
	addrs, _ := start(t, store, member, server.Config{Clients: server.ClientLimits{InFlightBytes: 4 << 20}})
	conn := dial(t, addrs[0].String(), insecure.NewCredentials())
	return poolClient{browser: newBrowser(t, addrs[0].String()), addr: addrs[0], conn: conn, calls: pb.NewKVClient(conn), store: store}
}

func putOfSize(key string, size int) *pb.PutRequest {
	r := &pb.PutRequest{Key: []byte(key), Value: make([]byte, size)}
	for proto.Size(r) > size {
		r.Value = r.Value[1:]
	}
	return r
}

func (c poolClient) send(kind, key string, size int) (err error) {
	ctx := c.t.Context()
	switch kind {
	case "gRPC":
		_, err = c.calls.Put(ctx, putOfSize(key, size))
	case "gzip":
		_, err = c.calls.Put(ctx, putOfSize(key, size), grpc.UseCompressor("gzip"))
	case "result":
		put := &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: fmt.Append(nil, size)}}
		_, err = c.calls.Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{{Request: put}}})
	case "HTTP":
		err = c.upload(key, strings.NewReader(letters(size)))
	case "chunked":
		err = c.upload(key, io.MultiReader(strings.NewReader(letters(size))))
	default:
		err = fmt.Errorf("unknown kind %q", kind)
	}
	return err
}

func (c poolClient) upload(key string, body io.Reader) error {
	return c.request(http.MethodPut, "/v1/keys/"+key, body)
}

func (c poolClient) request(method, path string, body io.Reader) error {
	r, err := http.NewRequestWithContext(c.t.Context(), method, c.base+path, body)
	if err != nil {
		return err
	}
	resp, err := c.web.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode >= http.StatusBadRequest {
		return errors.New(textOf(resp))
	}
	return nil
}

// outcome starts a request, and returns "runs", "waits" or its error.
func (c poolClient) outcome(kind, key string, size int) string {
	done := make(chan error, 1)
	go func() { done <- c.send(kind, key, size) }()
	select {
	case err := <-done:
		if err != nil {
			return err.Error()
		}
		return "runs"
	case <-time.After(50 * time.Millisecond):
		return "waits"
	}
}

func TestNumbersOfPools(t *testing.T) {
	for _, c := range []struct {
		name            string
		heldKind        string
		held, heldSize  int
		kind            string
		fitting, larger int
		want            string
	}{
		{"gRPC counts twice", "gRPC", 1, 1 << 20, "gRPC", 1 << 20, 1<<20 + 1, "waits"},
		{"HTTP counts four times", "gRPC", 1, 1 << 20, "HTTP", 512 << 10, 512<<10 + 1, "waits"},
		{"gRPC above the pool runs alone", "gRPC", 1, 3 << 20, "gRPC", 256 << 10, 256<<10 + 1, "waits"},
		{"HTTP above the pool runs alone", "HTTP", 1, 2 << 20, "HTTP", 256 << 10, 256<<10 + 1, "waits"},
		{"an unknown length runs alone", "chunked", 1, 800 << 10, "gRPC", 256 << 10, 256<<10 + 1, "waits"},
		{"pool of gzip", "gzip", 1, 1 << 20, "gzip", 960 << 10, 1 << 20, "waits"},
		{"gzip above the pool runs alone", "gzip", 1, 3 << 20, "gzip", 16 << 10, 16<<10 + 1, "waits"},
		{"results count twice", "result", 1, 128 << 20, "result", 128 << 20, 128<<20 + 1, "waits"},
	} {
		virtual.Subtest(t, c.name, func(t *testing.T) {
			p := startPools(t, 1<<30)
			for range c.held {
				p.outcome(c.heldKind, heldKey, c.heldSize)
			}
			if got := p.store.held.Load(); got != int64(c.held) {
				t.Fatalf("%d requests have reached the store, want %d", got, c.held)
			}
			if got := p.outcome(c.kind, passingKey, c.fitting); got != "runs" {
				t.Errorf("%d bytes: got %q, want that the request runs", c.fitting, got)
			}
			if got := p.outcome(c.kind, passingKey, c.larger); !strings.Contains(got, c.want) {
				t.Errorf("%d bytes: got %q, want %q", c.larger, got, c.want)
			}
		})
	}
}

// beginUpload sends the first bytes of a body. finish sends the rest, and reports the success.
func (c poolClient) beginUpload(first, size int) (finish func() bool) {
	conn := connectTo(c.t, c.addr)
	const request = "PUT /v1/keys/p HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s"
	if _, err := fmt.Fprintf(conn, request, size, letters(first)); err != nil {
		c.t.Fatal(err)
	}
	synctest.Wait()
	return func() bool {
		_, _ = io.WriteString(conn, letters(size-first)) // after an error, the read fails too
		line, _ := bufio.NewReader(conn).ReadString('\n')
		return strings.HasPrefix(line, "HTTP/1.1 20")
	}
}

func TestNumberOfStalledTransfers(t *testing.T) {
	for _, c := range []struct {
		pause            time.Duration
		otherWaits, want bool
	}{{1900 * time.Millisecond, true, true}, {2600 * time.Millisecond, true, false}, {9 * time.Second, false, true}} {
		virtual.Subtest(t, c.pause.String(), func(t *testing.T) {
			p := startPools(t, 1<<30)
			p.outcome("gRPC", passingKey, 100)
			time.Sleep(3 * time.Second) // a server without connections checks them less often
			finish := p.beginUpload(900<<10, 1<<20)
			if c.otherWaits && p.outcome("gRPC", passingKey, 1<<20) != "waits" {
				t.Fatal("the second request does not wait")
			}
			time.Sleep(c.pause)
			if got := finish(); got != c.want {
				t.Errorf("success is %v, want %v", got, c.want)
			}
		})
	}
}

func TestNumberOfIncompleteBytes(t *testing.T) {
	// The received part of an HTTP body counts twice.
	for last, want := range map[int]bool{127 << 10: true, 128<<10 + 1: false} {
		virtual.Subtest(t, fmt.Sprint(last), func(t *testing.T) {
			p := startPools(t, 1<<30)
			oldest := p.beginUpload(128<<10, 128<<10+1)
			time.Sleep(time.Second)
			for range 14 {
				p.beginUpload(128<<10, 128<<10+1)
			}
			newest := p.beginUpload(last, last+1)
			if !newest() {
				t.Error("the newest upload has failed")
			}
			if got := oldest(); got != want {
				t.Errorf("success of the oldest upload is %v, want %v", got, want)
			}
		})
	}
}

func TestNumbersOfResultSizes(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		const limit, free = 64 << 20, 2 << 20
		const most, overhead = free/2 + limit/16, len("k00001") + 128
		node := concordtest.Start(t, 1).Node(0)
		addrs, _ := start(t, node, withMemory(limit-free, limit), server.Config{})
		m := defaultMember{browser: newBrowser(t, addrs[0].String()), node: node}
		calls := pb.NewKVClient(dial(t, addrs[0].String(), insecure.NewCredentials()))
		for excess, want := range []codes.Code{codes.OK, codes.ResourceExhausted} {
			m.fill("k", 1, 1, letters(most-overhead+excess))
			_, err := calls.Range(t.Context(), &pb.RangeRequest{Key: []byte("k00001")}, grpc.MaxCallRecvMsgSize(limit))
			if status.Code(err) != want {
				t.Errorf("result of %d bytes: got %v, want %v", most+excess, err, want)
			}
		}
		for excess, want := range []int{200, 429} {
			m.fill("k", 1, 1, letters(most/5-overhead+excess))
			m.expect("POST /v3/kv/range", "", `{"key":"azAwMDAx"}`, want, "")
		}
	})
}
