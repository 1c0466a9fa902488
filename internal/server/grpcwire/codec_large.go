package grpcwire

import (
	"math/bits"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/extension"
)

const (
	// A messagePool serves buffer sizes above 2^minPooledBits and up to 2^maxPooledBits bytes.
	// gRPC's own pool is slow for these sizes, because it zeroes a whole 1 MiB buffer for each
	// message.
	minPooledBits, maxPooledBits = 15, 20
	// Values of at least minSharedValue bytes are not copied into the encoded response. The
	// response points to their memory instead.
	minSharedValue = 8 << 10
)

// largeCodec is a codec for large messages that avoids the cost of zeroing their buffers.
type largeCodec struct {
	encoding.CodecV2 // for other messages
	pool             messagePool
}

func isPooledSize(n int) bool { return n > 1<<minPooledBits && n <= 1<<maxPooledBits }

func (c *largeCodec) Marshal(v any) (mem.BufferSlice, error) {
	if r, ok := v.(*pb.RangeResponse); ok && hasLargeValues(r) {
		return marshalSharingValues(r)
	} else if ok && r.GetKvs() == nil && len(r.ProtoReflect().GetUnknown()) >= minSharedValue { // the keys are already encoded
		head, err := proto.Marshal(&pb.RangeResponse{Header: r.Header, More: r.More, Count: r.Count})
		return mem.BufferSlice{mem.SliceBuffer(head), mem.SliceBuffer(r.ProtoReflect().GetUnknown())}, err
	}
	m, ok := v.(proto.Message)
	if !ok {
		return c.CodecV2.Marshal(v)
	}
	size, options := proto.Size(m), proto.MarshalOptions{UseCachedSize: true}
	if mem.IsBelowBufferPoolingThreshold(size) {
		data, err := options.Marshal(m)
		return mem.BufferSlice{mem.SliceBuffer(data)}, err
	}
	pool := mem.DefaultBufferPool()
	if isPooledSize(size) {
		pool = &c.pool
	}
	data := pool.Get(size)
	if _, err := options.MarshalAppend((*data)[:0], m); err != nil {
		pool.Put(data)
		return nil, err
	}
	return mem.BufferSlice{mem.NewBuffer(data, pool)}, nil
}

func hasLargeValues(r *pb.RangeResponse) bool {
	for _, pair := range r.GetKvs() {
		if len(pair.GetValue()) < minSharedValue {
			return false
		}
	}
	return len(r.GetKvs()) > 0
}

// Field numbers of etcdserverpb.RangeResponse and mvccpb.KeyValue.
const fieldKvs, fieldValue protowire.Number = 2, 5

// marshalSharingValues encodes r without copying its values, so the values must not change
// afterwards.
func marshalSharingValues(r *pb.RangeResponse) (data mem.BufferSlice, err error) {
	// Encode the key-value pairs last. Protobuf allows any order of fields.
	pairs := r.Kvs
	r.Kvs = nil
	head, err := proto.Marshal(r)
	r.Kvs = pairs
	for i := 0; i < len(pairs) && err == nil; i++ {
		pair, value := pairs[i], pairs[i].Value
		head = protowire.AppendVarint(protowire.AppendTag(head, fieldKvs, protowire.BytesType), uint64(proto.Size(pair)))
		pair.Value = nil
		head, err = proto.MarshalOptions{}.MarshalAppend(head, pair)
		pair.Value = value
		head = protowire.AppendVarint(protowire.AppendTag(head, fieldValue, protowire.BytesType), uint64(len(value)))
		data, head = append(data, mem.SliceBuffer(head), mem.SliceBuffer(value)), nil
	}
	return data, err
}

func (c *largeCodec) Unmarshal(data mem.BufferSlice, v any) error {
	m, ok := v.(proto.Message)
	if !ok {
		return c.CodecV2.Unmarshal(data, v)
	}
	pool := mem.DefaultBufferPool()
	if isPooledSize(data.Len()) {
		pool = &c.pool
	}
	joined := data.MaterializeToBuffer(pool)
	defer joined.Free()
	return extension.Decode(joined.ReadOnlyData(), m, proto.UnmarshalOptions{})
}

// messagePool is a [mem.BufferPool] for the sizes that isPooledSize accepts. It does not clear
// buffers: the caller must overwrite all bytes.
type messagePool [maxPooledBits - minPooledBits]sync.Pool

func (p *messagePool) Get(n int) *[]byte {
	exponent := bits.Len(uint(n - 1))
	if b, ok := p[exponent-minPooledBits-1].Get().(*[]byte); ok {
		*b = (*b)[:n]
		return b
	}
	return new(make([]byte, n, 1<<exponent))
}

func (p *messagePool) Put(b *[]byte) { p[bits.Len(uint(cap(*b)-1))-minPooledBits-1].Put(b) }
