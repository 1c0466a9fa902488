package gateway

import (
	"fmt"

	"google.golang.org/grpc/encoding"
	grpcproto "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
)

// exactCodec encodes a request into a buffer of its own size, which is what the limits count.
// gRPC's codec takes a buffer of 1 MiB for each message above 32 KiB, and a waiting call keeps it.
type exactCodec struct{ encoding.CodecV2 }

func newExactCodec() exactCodec { return exactCodec{encoding.GetCodecV2(grpcproto.Name)} }

func (exactCodec) Marshal(v any) (mem.BufferSlice, error) {
	m, ok := v.(proto.Message)
	if !ok {
		return nil, fmt.Errorf("cannot encode %T: it is not a protobuf message", v)
	}
	data, err := proto.Marshal(m)
	return mem.BufferSlice{mem.SliceBuffer(data)}, err
}

// Name is empty, because gRPC appends it to the content type, which the gateway sends to its client
// in the header Grpc-Metadata-Content-Type.
func (exactCodec) Name() string { return "" }
