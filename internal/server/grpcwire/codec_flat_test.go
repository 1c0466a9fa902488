package grpcwire

import (
	"bytes"
	"math"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// The codec must return the same bytes as the protobuf library. The test sets each field in turn,
// so it also fails if a new version of etcd's API adds a field.
func TestCodecMatchesProtobuf(t *testing.T) {
	t.Parallel()
	codec := newBoundedCodec(128)
	check := func(m proto.Message) {
		t.Helper()
		want, _ := proto.Marshal(m)
		data, err := codec.Marshal(m)
		if got := data.Materialize(); err != nil || !bytes.Equal(got, want) || encodedSize(m) != len(want) {
			t.Errorf("%v: encoded as %x with size %d (error %v), want %x with size %d", m, got, encodedSize(m), err, want, len(want))
		}
		data.Free()
	}
	for _, unknownBytes := range []int{0, 1, 2000} {
		header := &pb.ResponseHeader{}
		for _, m := range []proto.Message{&pb.WatchResponse{Header: header}, &pb.LeaseKeepAliveResponse{Header: header}} {
			for _, part := range []protoreflect.Message{m.ProtoReflect(), header.ProtoReflect()} {
				if unknownBytes > 0 {
					part.SetUnknown(protowire.AppendBytes(protowire.AppendTag(nil, 1000, protowire.BytesType), make([]byte, unknownBytes)))
				}
				for i, fields := 0, part.Descriptor().Fields(); i < fields.Len(); i++ {
					for _, value := range exampleValues(t, fields.Get(i)) {
						part.Set(fields.Get(i), protoreflect.ValueOf(value))
						check(m)
						part.Clear(fields.Get(i))
					}
				}
			}
		}
	}
	check(&pb.WatchResponse{})
	check(&pb.WatchResponse{Header: &pb.ResponseHeader{}, Events: []*mvccpb.Event{{}}})
}

func exampleValues(t *testing.T, field protoreflect.FieldDescriptor) []any {
	switch kind := field.Kind(); {
	case kind == protoreflect.Int64Kind:
		return []any{int64(0), int64(1), int64(-1), int64(math.MaxInt64)}
	case kind == protoreflect.Uint64Kind:
		return []any{uint64(1), uint64(math.MaxUint64)}
	case kind == protoreflect.BoolKind:
		return []any{true}
	case kind == protoreflect.StringKind:
		return []any{"text"}
	case field.Name() != "header" && field.Name() != "events":
		t.Errorf("the test has no values for the field %s", field.FullName())
	}
	return nil
}
