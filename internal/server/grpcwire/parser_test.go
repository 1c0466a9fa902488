package grpcwire

import (
	"bytes"
	"encoding/binary"
	"log/slog"
	"math/rand/v2"
	"net"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/net/http2"
	"google.golang.org/grpc"

	"github.com/concord-kv/concord/internal/server/grpcwire/http2test"
	"github.com/concord-kv/concord/internal/server/limits"
	"github.com/concord-kv/concord/observe"
)

// testParser is the parser of a connection with its own limits.
type testParser struct {
	*Parser
	limits *limits.Limits
}

func newTestParser(t testing.TB) testParser {
	l := limits.New(limits.Options{Clients: limits.Config{InFlightBytes: 2 << 20, ArrivingBytes: 1 << 40}})
	l.Report = func(hit observe.Limit) { t.Errorf("the limit %s was reached", hit.Limit) }
	c, _ := net.Pipe()
	return testParser{NewInternals(grpc.Version, slog.New(slog.DiscardHandler)).NewParser(l.Admit(c)), l}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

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
		n = PendingCallMemory + int64(header)
	}
	for _, f := range s.frames {
		if f.end > whole {
			n += FrameMemory(f.size)
		}
	}
	return n
}

// TestParser sends random messages in random frames, and compares the
// counted memory with the expected memory.
func TestParser(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for round := range 300 {
		var wire bytes.Buffer
		s := http2test.NewClient(t, &wire)
		open := map[uint32]*sentStream{}
		answers := map[int][]byte{} // by the number of bytes that the client has sent before
		for id := uint32(1); id < 2*uint32(1+r.IntN(8)); id += 2 {
			must(t, s.OpenStream(id))
			open[id] = new(sentStream)
		}
		for range r.IntN(60) {
			id := 1 + 2*uint32(r.IntN(9))
			stream := open[id]
			data := make([]byte, 1+r.IntN(7))
			if r.IntN(4) == 0 {
				data = bytes.Join([][]byte{http2test.LengthPrefix(r.IntN(3)), data, http2test.LengthPrefix(2000 + r.IntN(9000)), make([]byte, r.IntN(9000))}, nil)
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
			want += stream.incompleteMemory(len(s.Header))
		}
		in := newTestParser(t)
		replay(r, in, wire.Bytes(), answers)
		if got := in.limits.Usage().IncompleteBytes; got != want || got != in.memory {
			t.Fatalf("round %d: gRPC holds %d bytes, but the limit counted %d and the connection %d", round, want, got, in.memory)
		}
		in.Close()
		if got := in.limits.Usage().IncompleteBytes; got != 0 {
			t.Fatalf("after the end: %d bytes are counted, want 0", got)
		}
	}
}

// replay passes the bytes of the client in random parts to in, and the frames
// of the server at their positions.
func replay(r *rand.Rand, in testParser, wire []byte, answers map[int][]byte) {
	b := wire[len(Preface):]
	for at := len(Preface); len(b) > 0; {
		n := 1 + r.IntN(min(len(b), 1+r.IntN(5000)))
		for k := 1; k < n; k++ {
			if answers[at+k] != nil {
				n = k
			}
		}
		for rest := b[:n]; len(rest) > 0; {
			rest = in.OnRead(rest)
		}
		at, b = at+n, b[n:]
		for _, c := range answers[at] {
			in.OnWrite([]byte{c})
		}
	}
}

func BenchmarkParser(b *testing.B) {
	var wire bytes.Buffer
	f := http2.NewFramer(&wire, nil)
	_ = f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: make([]byte, 12), EndHeaders: true})
	_ = f.WriteData(1, true, append(http2test.LengthPrefix(300), make([]byte, 300)...))
	var answer bytes.Buffer
	f = http2.NewFramer(&answer, nil)
	_ = f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: make([]byte, 12), EndHeaders: true, EndStream: true})
	i := newTestParser(b)
	i.fromClient.payloadLeft = 0
	b.ReportAllocs()
	for b.Loop() {
		i.OnRead(wire.Bytes())
		i.OnWrite(answer.Bytes())
	}
}

// discardingStream is a stream whose SendMsg does nothing.
type discardingStream struct{ grpc.ServerStream }

func (discardingStream) SendMsg(any) error { return nil }

// A queued response occupies a buffer from a pool, and this buffer can be much larger than the
// response.
func TestQueueCountsWholeBuffers(t *testing.T) {
	for size, buffer := range map[int]int64{500: 500, 1100: 4 << 10, 4200: 16 << 10, 17_000: 32 << 10, 33_000: 64 << 10, 70_000: 128 << 10} {
		call := new(pendingCall)
		s := &queuedStream{ServerStream: discardingStream{}, conn: newTestParser(t).Parser, sentFirst: true}
		s.id.Store(1)
		s.conn.calls[1] = call
		must(t, s.SendMsg(&pb.SnapshotResponse{Blob: make([]byte, size)}))
		if got := call.queues.responses.memory; got < buffer || got > buffer+2*responseOverhead {
			t.Errorf("a response of %d bytes counts as %d bytes, want about %d", size, got, buffer)
		}
	}
}
