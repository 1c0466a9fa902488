package grpcwire

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/etcdapi/kvstream"
	"github.com/concord-kv/concord/internal/api/extension"
)

// randomTxn returns a random transaction and the number of its comparisons and operations.
func randomTxn(r *rand.Rand, depth int) (t *pb.TxnRequest, count int) {
	t = new(pb.TxnRequest)
	for range r.IntN(4) {
		t.Compare = append(t.Compare, &pb.Compare{Key: []byte("k"), TargetUnion: &pb.Compare_Version{Version: 7}})
	}
	count = len(t.Compare)
	for _, branch := range []*[]*pb.RequestOp{&t.Success, &t.Failure} {
		for range r.IntN(4) {
			op := new(pb.RequestOp)
			switch count++; r.IntN(4) {
			case 0:
				op.Request = &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("k"), Limit: 300}}
			case 1:
				op.Request = &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("k"), Value: []byte("\x12\x00\x12\x00")}}
			case 2:
				if depth > 0 {
					nested, n := randomTxn(r, depth-1)
					op.Request = &pb.RequestOp_RequestTxn{RequestTxn: nested}
					count += n
				}
			}
			*branch = append(*branch, op)
		}
	}
	return t, count
}

// TestCountElements compares the count with the decoded transaction, and checks
// that it stops above the limit.
func TestCountElements(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	most := 0
	for range 2000 {
		txn, want := randomTxn(r, 5)
		most = max(most, want)
		data, err := proto.Marshal(txn)
		if err != nil {
			t.Fatal(err)
		}
		if got := kvstream.CountElements(data, want); got != want {
			t.Fatalf("counted %d elements, want %d, in %v", got, want, txn)
		}
		if want > 0 {
			if got := kvstream.CountElements(data, want-1); got != want {
				t.Fatalf("stopped at %d elements, want %d, in %v", got, want, txn)
			}
		}
		for range 10 {
			kvstream.CountElements(data[:r.IntN(len(data)+1)], want) // must end without a panic
		}
	}
	if most < 30 {
		t.Errorf("the largest transaction has only %d elements, want at least 30", most)
	}
}

// TestCountElementsDepth checks that CountElements ignores messages that are
// nested deeper than the decoder accepts.
func TestCountElementsDepth(t *testing.T) {
	var deep []byte
	for range 3 * extension.MaxDepth {
		inner := append([]byte{0x22}, varint(len(deep))...)
		inner = append(inner, deep...)
		deep = append(append([]byte{0x12}, varint(len(inner))...), inner...)
	}
	if n := kvstream.CountElements(deep, 1<<30); n != extension.MaxDepth+1 {
		t.Errorf("counted %d elements, want %d", n, extension.MaxDepth+1)
	}
}

func varint(n int) (b []byte) {
	for ; n >= 0x80; n >>= 7 {
		b = append(b, byte(n)|0x80)
	}
	return append(b, byte(n))
}

// TestUnmarshalManyEmptyElements checks that a message with millions of empty
// elements is rejected before it is decoded.
func TestUnmarshalManyEmptyElements(t *testing.T) {
	c := newBoundedCodec(10_000)
	for name, piece := range map[string]string{
		"operations": "\x12\x00", "other operations": "\x1a\x00", "comparisons": "\x0a\x00", "empty transactions": "\x12\x02\x22\x00", "transactions": "\x12\x06\x22\x04\x12\x00\x0a\x00",
	} {
		data := bytes.Repeat([]byte(piece), 4<<20/len(piece))
		r := new(pb.TxnRequest)
		before := allocatedBytes()
		if err := c.Unmarshal(mem.BufferSlice{mem.SliceBuffer(data)}, r); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if cost := allocatedBytes() - before; cost > 4<<20 {
			t.Errorf("%s: decoding %d bytes used %d bytes of memory", name, len(data), cost)
		}
		if len(r.Success) != 10_001 || len(r.Compare)+len(r.Failure) > 0 {
			t.Errorf("%s: %d operations, %d comparisons", name, len(r.Success), len(r.Compare))
		}
	}
	filters := append([]byte{0x0a}, varint(maxListMessage+4)...)
	filters = append(append(filters, 0x2a), varint(maxListMessage)...)
	filters = append(filters, make([]byte, maxListMessage)...)
	if err := c.Unmarshal(mem.BufferSlice{mem.SliceBuffer(filters)}, new(pb.WatchRequest)); err == nil {
		t.Error("accepted a watch with two million filters")
	}
}

// TestUnmarshalLargeTransaction checks that a transaction within the limits is
// decoded completely, from one buffer or many.
func TestUnmarshalLargeTransaction(t *testing.T) {
	c := newBoundedCodec(10_000)
	want := new(pb.TxnRequest)
	for i := range 10_000 {
		put := &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: fmt.Appendf(nil, "key %d", i), Value: []byte("v")}}}
		if i%2 == 0 {
			nested := &pb.TxnRequest{Success: []*pb.RequestOp{put}, Compare: []*pb.Compare{{Key: []byte("k")}}}
			put = &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: nested}}
		}
		want.Success = append(want.Success, put)
	}
	data, err := proto.Marshal(want)
	if err != nil {
		t.Fatal(err)
	}
	for _, piece := range []int{len(data), 1000, 7} {
		var pieces mem.BufferSlice
		for rest := data; len(rest) > 0; rest = rest[min(piece, len(rest)):] {
			pieces = append(pieces, mem.SliceBuffer(rest[:min(piece, len(rest))]))
		}
		got := new(pb.TxnRequest)
		if err := c.Unmarshal(pieces, got); err != nil || !proto.Equal(got, want) {
			t.Errorf("decoded from buffers of %d bytes: error %v, %d operations", piece, err, len(got.Success))
		}
	}
}

func allocatedBytes() uint64 {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.TotalAlloc
}

// The decoder would skip unknown groups recursively, with a megabyte of stack for each message.
func TestNestedGroupsAreRejected(t *testing.T) {
	groups := append(bytes.Repeat([]byte{0x7b}, 8000), bytes.Repeat([]byte{0x7c}, 8000)...)
	inField := func(tag byte, b []byte) []byte { return append(append([]byte{tag}, varint(len(b))...), b...) }
	for _, c := range []struct {
		name    string
		encoded []byte
		isValid bool
	}{
		{"at the top", groups, false},
		{"in a put", inField(0x12, inField(0x12, groups)), false},
		{"in the value of a put", inField(0x12, inField(0x12, inField(0x12, groups))), true},
	} {
		err := NewCodec(128, nil).Unmarshal(mem.BufferSlice{mem.SliceBuffer(c.encoded)}, new(pb.TxnRequest))
		if (err == nil) != c.isValid {
			t.Errorf("groups %s: got the error %v", c.name, err)
		}
	}
}
