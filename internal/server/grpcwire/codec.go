package grpcwire

import (
	"context"
	"fmt"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc/encoding"
	_ "google.golang.org/grpc/encoding/proto" // registers the codec that boundedCodec wraps
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/etcdapi/kvstream"
	"github.com/concord-kv/concord/internal/server/grpcwire/flat"
	"github.com/concord-kv/concord/internal/server/limits"
)

// These limits are checked before a gRPC message is decoded. Decoding can make a message 50 times
// larger, and happens before the client is authenticated.
const (
	// maxListMessage is the maximum size of a watch request. The limit is necessary because the
	// request contains a list of filters, which becomes ten times as large when it is decoded. By
	// default, etcd applies the same limit to all messages.
	maxListMessage = 2 << 20
	// maxNestedOps is the maximum number of comparisons and operations in all nested transactions
	// together. The outer transaction has its own limit for them, see [kv.Limits.Ops].
	maxNestedOps = 100_000
)

// boundedCodec rejects messages that would use far more memory than their encoded size.
type boundedCodec struct {
	encoding.CodecV2
	ops int // kv.Limits.Ops
	// decoding is a semaphore that limits the concurrent decoding of large transactions. Each
	// transaction takes one unit per operation.
	decoding *semaphore.Weighted
	// releaseFunc looks up the memory reservation of a response. It returns nil if there is none.
	// Otherwise, call the returned function after sending the response, to release the memory.
	releaseFunc func(response any) func()
}

// NewCodec returns the server's gRPC codec. ops limits the operations per transaction; see
// [kv.Limits.Ops].
//
// releaseFunc is called for each response. If it returns a function, that function runs after the
// response has been sent.
func NewCodec(ops int, releaseFunc func(response any) func()) encoding.CodecV2 {
	c := newBoundedCodec(ops)
	c.CodecV2, c.releaseFunc = &largeCodec{CodecV2: c.CodecV2}, releaseFunc
	return c
}

func newBoundedCodec(ops int) *boundedCodec {
	return &boundedCodec{
		CodecV2: encoding.GetCodecV2("proto"), ops: ops, decoding: semaphore.NewWeighted(int64(MaxElements(ops))),
		releaseFunc: func(any) func() { return nil },
	}
}

func (c *boundedCodec) Marshal(v any) (mem.BufferSlice, error) {
	data, err := c.marshal(v)
	// Get the function that releases the memory reserved for the response v. Do so even if the
	// encoded data is small, because v itself may be large.
	release := c.releaseFunc(v)
	switch {
	case release == nil:
	case err != nil:
		release()
	default:
		// gRPC frees the buffers after it has sent them.
		data = append(data, mem.NewBuffer(new(make([]byte, 0, 2<<10)), releasePool(release)))
	}
	return data, err
}

func (c *boundedCodec) marshal(v any) (mem.BufferSlice, error) {
	if f, ok := flat.Of(v); ok {
		return f.Marshal(), nil
	}
	return c.CodecV2.Marshal(v)
}

// releasePool is a [mem.BufferPool] that calls a function when its buffer is freed.
type releasePool func()

// Get implements [mem.BufferPool]. It is never called.
func (releasePool) Get(n int) *[]byte { return new(make([]byte, n)) }

func (release releasePool) Put(*[]byte) { release() }

// encodedKeeper is a request message that stores its encoded bytes instead of being decoded by the
// codec. The handler decodes them later.
type encodedKeeper interface{ KeepEncoded(mem.BufferSlice) }

func (c *boundedCodec) Unmarshal(data mem.BufferSlice, v any) error {
	if m, ok := v.(encodedKeeper); ok {
		m.KeepEncoded(data)
		return nil
	}
	if size := data.Len(); size > limits.SmallMessage {
		// Do not use a pooled buffer for a large message, because the pool would keep it for two
		// garbage collections.
		if size > StreamWindow {
			joined := data.MaterializeToBuffer(mem.NopBufferPool{})
			defer joined.Free()
			data = mem.BufferSlice{joined}
		}
		switch r := v.(type) {
		case *pb.TxnRequest:
			joined := data.MaterializeToBuffer(mem.DefaultBufferPool())
			defer joined.Free()
			most := MaxElements(c.ops)
			n := kvstream.CountElements(joined.ReadOnlyData(), most)
			if n > most {
				// The request has too many operations, so do not decode it. Substitute a dummy
				// request that is just above the limit. The API then rejects it with the usual
				// error.
				r.Success = make([]*pb.RequestOp, c.ops+1)
				return nil
			}
			_ = c.decoding.Acquire(context.Background(), int64(n)) // fails only if the context ends
			defer c.decoding.Release(int64(n))
			return c.CodecV2.Unmarshal(mem.BufferSlice{joined}, v)
		case *pb.WatchRequest:
			if size > maxListMessage {
				return fmt.Errorf("watch request of %d bytes is too large: the maximum is %d bytes", size, maxListMessage)
			}
		case proto.Message:
			// gRPC's own services, health and reflection, keep or echo their requests.
			if name := proto.MessageName(r); strings.HasPrefix(string(name), "grpc.") {
				return fmt.Errorf("%s of %d bytes is too large: the maximum is %d bytes", name, size, limits.SmallMessage)
			}
		}
	}
	return c.CodecV2.Unmarshal(data, v)
}

// MaxElements returns the maximum total number of comparisons and operations in a transaction and
// its nested transactions. ops is the maximum length of each list (Compare, Success and Failure).
func MaxElements(ops int) int { return 3*ops + maxNestedOps }

// encodedSize returns the size in bytes of the encoded response v.
func encodedSize(v any) int {
	if f, ok := flat.Of(v); ok {
		return f.Size()
	}
	message, _ := v.(proto.Message)
	return proto.Size(message)
}
