package server

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/concord-kv/concord/internal/server/grpcwire"
	"github.com/concord-kv/concord/internal/server/grpcwire/http2test"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/observe"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// startLimited starts a server with a limit for incomplete messages.
func startLimited(t *testing.T, limit int64) (s *Server, connect func() net.Conn) {
	t.Helper()
	s, err := New(kvtest.NewModel(kv.Limits{}), leaderCluster{}, Config{Addrs: []string{"127.0.0.1:0"}, Clients: ClientLimits{ArrivingBytes: limit}})
	must(t, err)
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	t.Cleanup(func() {
		stop()
		must(t, <-done)
	})
	return s, func() net.Conn {
		c, err := net.Dial("tcp", s.Addrs()[0].String())
		must(t, err)
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
}

// leaderCluster is a cluster with one member, which leads.
type leaderCluster struct{ kv.Cluster }

func (leaderCluster) Status() kv.Status { return kv.Status{Member: 1, Leader: 1} }

func heapBytes() int64 {
	runtime.GC()
	runtime.GC() // the second collection empties the pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// TestIncompleteMemoryMatchesHeap compares the counted memory with the heap,
// for frames of different sizes and for calls without data.
func TestIncompleteMemoryMatchesHeap(t *testing.T) {
	need.Long(t)
	for _, size := range []int{1, 300, 1025, 16 << 10, 0} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			s, connect := startLimited(t, 1<<40)
			before := heapBytes()
			c := connect()
			go func() { _, _ = io.Copy(io.Discard, c) }()
			a := http2test.NewClient(t, c)
			var want int64
			for id := uint32(1); want < 8<<20; id += 2 {
				must(t, a.OpenStream(id))
				want += grpcwire.PendingCallMemory
				if size == 0 {
					continue
				}
				must(t, a.WriteData(id, false, http2test.LengthPrefix(grpcwire.StreamWindow)))
				data := make([]byte, size)
				for sent := 0; sent+size <= 32<<10; sent += size {
					must(t, a.WriteData(id, false, data))
					want += grpcwire.FrameMemory(size)
				}
			}
			poll.Until(t, "read all bytes", func() bool { return s.limits.Usage().IncompleteBytes >= want })
			counted, cost := s.limits.Usage().IncompleteBytes, heapBytes()-before
			t.Logf("frames of %d bytes: counted %d KiB, the heap grew by %d KiB", size, counted>>10, cost>>10)
			if cost > 3*counted/2+4<<20 {
				t.Errorf("frames of %d bytes: counted %d bytes, the heap grew by %d", size, counted, cost)
			}
			must(t, c.Close())
			poll.Until(t, "release all memory after the end", func() bool { return s.limits.Usage().IncompleteBytes == 0 })
		})
	}
}

// TestIncompleteLimit opens many connections that send most of a message.
// The server must end their requests, but serve clients that send complete messages.
func TestIncompleteLimit(t *testing.T) {
	t.Parallel()
	const limit = 4 << 20
	s, connect := startLimited(t, limit)
	var ended atomic.Int64
	s.limits.Report = func(observe.Limit) { ended.Add(1) }
	conn, err := grpc.NewClient(s.Addrs()[0].String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	defer conn.Close()
	put := func(size int) {
		t.Helper()
		if _, err := pb.NewKVClient(conn).Put(t.Context(), &pb.PutRequest{Key: []byte("a"), Value: make([]byte, size)}); err != nil {
			t.Errorf("put of %d bytes: %v", size, err)
		}
	}
	put(512 << 10)
	data := make([]byte, 16<<10)
	sendGRPC := func(c net.Conn) {
		a := http2test.NewClient(t, c)
		_ = a.OpenStream(1)
		_ = a.WriteData(1, false, http2test.LengthPrefix(grpcwire.StreamWindow))
		for range 14 {
			_ = a.WriteData(1, false, data) // the server may have closed the connection
		}
	}
	sendHTTP := func(c net.Conn) {
		fmt.Fprintf(c, "POST /v3/kv/put HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\nContent-Length: 250000\r\n\r\n{\"value\":\"%s", bytes.Repeat([]byte("a"), 224<<10))
	}
	for i := range 64 {
		c := connect()
		go func() { _, _ = io.Copy(io.Discard, c) }()
		if i%2 == 0 {
			sendGRPC(c)
		} else {
			sendHTTP(c)
		}
		if i%8 == 7 {
			put(4 << 10) // less than the incomplete messages
		}
	}
	poll.Until(t, "end the requests above the limit", func() bool { return ended.Load() >= 64-2*limit/(224<<10) })
	poll.Until(t, "fall below the limit", func() bool { return s.limits.Usage().IncompleteBytes <= limit })
	put(4 << 10)
}

// TestRefusedRequestKeepsItsConnection sends requests that exceed the limit before they are
// complete.
func TestRefusedRequestKeepsItsConnection(t *testing.T) {
	t.Parallel()
	s, connect := startLimited(t, 64<<10)
	c := connect()
	responses := bufio.NewReader(c)
	body := `{"key":"YQ==","value":"` + strings.Repeat("A", 200<<10) + `"}`
	for _, r := range []struct {
		route, body string
		want        int
	}{{"PUT /v1/keys/a", body, 429}, {"POST /v3/kv/put", body, 429}, {"GET /v1/keys/a", "", 404}} {
		_, err := fmt.Fprintf(c, "%s HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s", r.route, len(r.body), r.body)
		must(t, err)
		resp, err := http.ReadResponse(responses, nil)
		must(t, err)
		must(t, resp.Body.Close())
		if resp.StatusCode != r.want {
			t.Errorf("%s: got %s, want %d", r.route, resp.Status, r.want)
		}
	}

	c = connect()
	client, frames := http2test.NewClient(t, c), http2.NewFramer(nil, c)
	frames.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	for _, stream := range []uint32{1, 3} {
		must(t, client.OpenStream(stream))
		must(t, client.WriteData(stream, false, http2test.LengthPrefix(200<<10)))
		for range 5 {
			must(t, client.WriteData(stream, false, make([]byte, 16<<10)))
		}
		var status *http2.MetaHeadersFrame
		for status == nil {
			frame, err := frames.ReadFrame()
			must(t, err)
			status, _ = frame.(*http2.MetaHeadersFrame)
		}
		if got := fmt.Sprint(status.Fields); !strings.Contains(got, "too many requests") {
			t.Errorf("stream %d: got %s, want a refusal", stream, got)
		}
	}
	poll.Until(t, "release the memory", func() bool { return s.limits.Usage().IncompleteBytes == 0 })
}
