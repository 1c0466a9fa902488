package server

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/flat"
)

// encodedSize returns the size in bytes of the encoded response v.
func encodedSize(v any) int {
	if f, ok := flat.Of(v); ok {
		return f.Size()
	}
	message, _ := v.(proto.Message)
	return proto.Size(message)
}

// unmarshalRenewal decodes a request that contains only a lease ID, and returns false for any other data. This saves
// 4 % of the CPU time of a lease renewal on a stream.
func unmarshalRenewal(data []byte, r *pb.LeaseKeepAliveRequest) bool {
	if len(data) == 0 || uint64(data[0]) != protowire.EncodeTag(1, protowire.VarintType) {
		return false
	}
	id, n := protowire.ConsumeVarint(data[1:])
	if n != len(data)-1 {
		return false
	}
	*r = pb.LeaseKeepAliveRequest{ID: int64(id)}
	return true
}
