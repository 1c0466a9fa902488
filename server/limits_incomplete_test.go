package server

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

// http2Client sends HTTP/2 frames without checks.
type http2Client struct {
	*http2.Framer
	conn   io.Writer
	header []byte
}

func newHTTP2Client(t *testing.T, conn io.Writer) *http2Client {
	t.Helper()
	var block bytes.Buffer
	enc := hpack.NewEncoder(&block)
	for _, f := range [][2]string{
		{":method", "POST"}, {":scheme", "http"}, {":path", "/etcdserverpb.KV/Put"}, {":authority", "x"}, {"content-type", "application/grpc"}, {"te", "trailers"},
	} {
		if err := enc.WriteField(hpack.HeaderField{Name: f[0], Value: f[1], Sensitive: true}); err != nil { // without the header table, all header blocks are equal
			t.Fatal(err)
		}
	}
	s := &http2Client{Framer: http2.NewFramer(conn, nil), conn: conn, header: block.Bytes()}
	s.AllowIllegalWrites = true
	if _, err := io.WriteString(conn, http2.ClientPreface); err != nil {
		t.Fatal(err)
	}
	if err := s.WriteSettings(); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *http2Client) openStream(id uint32) error {
	return s.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: s.header, EndHeaders: true})
}

func lengthPrefix(n int) []byte { return binary.BigEndian.AppendUint32([]byte{0}, uint32(n)) }

// sentStream contains the data that a client sent on one stream.
type sentStream struct {
	data   []byte
	frames []sentFrame
}

type sentFrame struct{ end, size int } // end is the offset in data

// incompleteMemory returns the memory of the frames that contain bytes of an incomplete message.
func (s *sentStream) incompleteMemory(header int) (n int64) {
	whole := 0
	for rest := s.data; len(rest) >= messagePrefix; {
		next := messagePrefix + int(binary.BigEndian.Uint32(rest[1:]))
		if len(rest) < next {
			break
		}
		whole += next
		rest = rest[next:]
	}
	if whole == 0 {
		n = pendingCallMemory + int64(header)
	}
	for _, f := range s.frames {
		if f.end > whole {
			n += frameMemory(f.size)
		}
	}
	return n
}

// TestIncompleteConn sends random messages in random frames, and compares the
// counted memory with the expected memory.
func TestIncompleteConn(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for round := range 300 {
		var wire bytes.Buffer
		s := newHTTP2Client(t, &wire)
		open := map[uint32]*sentStream{}
		answers := map[int][]byte{} // by the number of bytes that the client has sent before
		for id := uint32(1); id < 2*uint32(1+r.IntN(8)); id += 2 {
			must(t, s.openStream(id))
			open[id] = new(sentStream)
		}
		for range r.IntN(60) {
			id := 1 + 2*uint32(r.IntN(9))
			stream := open[id]
			data := make([]byte, 1+r.IntN(7))
			if r.IntN(4) == 0 {
				data = bytes.Join([][]byte{lengthPrefix(r.IntN(3)), data, lengthPrefix(2000 + r.IntN(9000)), make([]byte, r.IntN(9000))}, nil)
			}
			end := r.IntN(12) == 0
			var pad []byte
			if r.IntN(5) == 0 {
				pad = make([]byte, r.IntN(20))
			}
			size := wire.Len()
			must(t, s.WriteDataPadded(id, end, data, pad))
			size = wire.Len() - size - frameHeader
			if stream != nil {
				stream.data = append(stream.data, data...)
				stream.frames = append(stream.frames, sentFrame{len(stream.data), size})
			}
			switch {
			case end:
				delete(open, id)
			case r.IntN(20) == 0:
				must(t, s.WriteRSTStream(id, http2.ErrCodeCancel))
				delete(open, id)
			case r.IntN(20) == 0:
				var answer bytes.Buffer
				must(t, http2.NewFramer(&answer, nil).WriteRSTStream(id, http2.ErrCodeNo))
				answers[wire.Len()] = answer.Bytes()
				delete(open, id)
			}
		}
		var want int64
		for _, stream := range open {
			want += stream.incompleteMemory(len(s.header))
		}
		all := newIncompleteLimit(1<<40, func(uint64) { t.Error("closed a source below the limit") })
		in := newIncompleteConn(all, nil)
		replay(r, in, wire.Bytes(), answers)
		if got := all.total.Load(); got != want || got != in.memory {
			t.Fatalf("round %d: gRPC holds %d bytes, but the limit counted %d and the connection %d", round, want, got, in.memory)
		}
		in.release()
		if all.total.Load() != 0 || len(all.sources) != 0 {
			t.Fatalf("after the end: %d bytes and %d sources are counted, want 0", all.total.Load(), len(all.sources))
		}
	}
}

// replay passes the bytes of the client in random parts to in, and the frames
// of the server at their positions.
func replay(r *rand.Rand, in *incompleteConn, wire []byte, answers map[int][]byte) {
	b := wire[len(http2Preface):]
	for at := len(http2Preface); len(b) > 0; {
		n := 1 + r.IntN(min(len(b), 1+r.IntN(5000)))
		for k := 1; k < n; k++ {
			if answers[at+k] != nil {
				n = k
			}
		}
		in.onRead(b[:n])
		at, b = at+n, b[n:]
		for _, c := range answers[at] {
			in.onWrite([]byte{c})
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// TestCloseLargest checks the order in which sources are closed, and that the
// remaining ones stay open.
func TestCloseLargest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cut []string
		all := newIncompleteLimit(100, func(uint64) {})
		add := func(name string, holds int64) *incompleteSource {
			a := &incompleteSource{limit: all, closeSource: func() { cut = append(cut, name) }}
			all.add(a)
			a.set(holds)
			time.Sleep(time.Second)
			return a
		}
		add("old and small", 10)
		add("large", 60)
		growing := add("growing", 1)
		time.Sleep(10 * time.Second)
		add("new", 20)
		growing.set(20) // 110 in total
		if fmt.Sprint(cut) != "[large]" || all.total.Load() != 50 {
			t.Errorf("closed %v, %d bytes remain", cut, all.total.Load())
		}
		add("at once", 90)
		if fmt.Sprint(cut) != "[large growing old and small new]" || all.total.Load() != 90 {
			t.Errorf("closed %v, %d bytes remain", cut, all.total.Load())
		}
		growing.set(1000)
		growing.release()
		if all.total.Load() != 90 {
			t.Errorf("%d bytes are counted, want 90 without the closed source", all.total.Load())
		}
	})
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

func waitUntil(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for until := time.Now().Add(time.Minute); !ok(); {
		if time.Now().After(until) {
			t.Fatalf("timeout after a minute: %s", what)
		}
		runtime.Gosched()
	}
}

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
	for _, size := range []int{1, 300, 1025, 16 << 10, 0} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			s, connect := startLimited(t, 1<<40)
			before := heapBytes()
			c := connect()
			go func() { _, _ = io.Copy(io.Discard, c) }()
			a := newHTTP2Client(t, c)
			var want int64
			for id := uint32(1); want < 8<<20; id += 2 {
				must(t, a.openStream(id))
				want += pendingCallMemory
				if size == 0 {
					continue
				}
				must(t, a.WriteData(id, false, lengthPrefix(streamWindow)))
				data := make([]byte, size)
				for sent := 0; sent+size <= 32<<10; sent += size {
					must(t, a.WriteData(id, false, data))
					want += frameMemory(size)
				}
			}
			waitUntil(t, "read all bytes", func() bool { return s.limits.incomplete.total.Load() >= want })
			counted, cost := s.limits.incomplete.total.Load(), heapBytes()-before
			t.Logf("frames of %d bytes: counted %d KiB, the heap grew by %d KiB", size, counted>>10, cost>>10)
			if cost > 3*counted/2+4<<20 {
				t.Errorf("frames of %d bytes: counted %d bytes, the heap grew by %d", size, counted, cost)
			}
			must(t, c.Close())
			waitUntil(t, "release all memory after the end", func() bool { return s.limits.incomplete.total.Load() == 0 })
		})
	}
}

// TestIncompleteLimit opens many connections that send most of a message.
// The server must close them, but serve clients that send complete messages.
func TestIncompleteLimit(t *testing.T) {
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
		a := newHTTP2Client(t, c)
		_ = a.openStream(1)
		_ = a.WriteData(1, false, lengthPrefix(streamWindow))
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
	waitUntil(t, "fall below the limit", func() bool { return s.limits.incomplete.total.Load() <= limit })
	put(4 << 10)
}

func BenchmarkIncompleteConn(b *testing.B) {
	var wire bytes.Buffer
	f := http2.NewFramer(&wire, nil)
	_ = f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: make([]byte, 12), EndHeaders: true})
	_ = f.WriteData(1, true, append(lengthPrefix(300), make([]byte, 300)...))
	var answer bytes.Buffer
	f = http2.NewFramer(&answer, nil)
	_ = f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: make([]byte, 12), EndHeaders: true, EndStream: true})
	i := newIncompleteConn(newIncompleteLimit(1<<30, nil), nil)
	i.fromClient.payloadLeft = 0
	b.ReportAllocs()
	for b.Loop() {
		i.onRead(wire.Bytes())
		i.onWrite(answer.Bytes())
	}
}
