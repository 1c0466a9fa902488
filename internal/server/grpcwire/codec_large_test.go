package grpcwire

import (
	"bytes"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// TestLargeCodec encodes and decodes responses around the size limits of the codec. The buffers are
// reused.
func TestLargeCodec(t *testing.T) {
	c := &largeCodec{CodecV2: encoding.GetCodecV2("proto")}
	extension := protowire.AppendVarint(protowire.AppendTag(nil, 1000, protowire.VarintType), 7)
	lists := [][]int{{}, {0}, {300}, {2000}, {minSharedValue - 1}, {minSharedValue}, {64 << 10, 2 << 20}, {2 << 20, 1}}
	for _, limit := range []int{1 << minPooledBits, 1 << 16, 1 << maxPooledBits} {
		for size := limit - 70; size <= limit; size++ {
			lists = append(lists, []int{size, 1})
		}
	}
	for i, sizes := range lists {
		r := &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: 9}, More: true, Count: 5}
		for _, size := range sizes {
			pair := &mvccpb.KeyValue{Key: []byte("k"), Value: bytes.Repeat([]byte{byte(i)}, size), ModRevision: 3, Lease: 4}
			pair.ProtoReflect().SetUnknown(extension)
			r.Kvs = append(r.Kvs, pair)
		}
		want := proto.Clone(r)
		data, err := c.Marshal(r)
		if err != nil {
			t.Fatal(err)
		}
		var frames mem.BufferSlice
		for frame := range slices.Chunk(data.Materialize(), 16<<10) {
			frames = append(frames, mem.SliceBuffer(frame))
		}
		data.Free()
		got := new(pb.RangeResponse)
		if err := c.Unmarshal(frames, got); err != nil || !proto.Equal(got, want) || !proto.Equal(r, want) {
			t.Fatalf("values of %v bytes: error %v; decoded response is equal: %v, original is unchanged: %v", sizes, err, proto.Equal(got, want), proto.Equal(r, want))
		}
	}
}
