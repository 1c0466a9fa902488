package server

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"runtime"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/concord-kv/concord/internal/server/grpcwire"
	"github.com/concord-kv/concord/internal/server/grpcwire/http2test"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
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
// The server must close them, but serve clients that send complete messages.
func TestIncompleteLimit(t *testing.T) {
	t.Parallel()
	const limit = 4 << 20
	s, connect := startLimited(t, limit)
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
	cut := make(chan struct{}, 64)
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
		go func() { _, _ = io.Copy(io.Discard, c); cut <- struct{}{} }()
		if i%2 == 0 {
			sendGRPC(c)
		} else {
			sendHTTP(c)
		}
		if i%8 == 7 {
			put(4 << 10) // less than the incomplete messages
		}
	}
	for range 64 - 2*limit/(224<<10) { // connections within the limit may stay open
		select {
		case <-cut:
		case <-time.After(time.Minute):
			t.Fatal("the server did not close the connections above the limit in a minute")
		}
	}
	poll.Until(t, "fall below the limit", func() bool { return s.limits.Usage().IncompleteBytes <= limit })
	put(4 << 10)
}
