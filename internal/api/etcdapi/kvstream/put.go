package kvstream

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/internal/api/extension"
)

// firstConcordField is the lowest protobuf field number that Concord adds to etcd's messages; see
// api/concord.proto.
const firstConcordField = 1000

// decodePlainPut is a fast path for decoding a PutRequest, three times as fast as the protobuf
// library. It handles only requests with a key, a value and optionally Concord's extension fields,
// and returns false for others. r does not share the memory of b.
func decodePlainPut(b []byte, r *pb.PutRequest) bool {
	var key, value, other extension.Field
	rest := value.Consume(key.Consume(b))
	if key.Tag != extension.BytesField+1 || value.Tag != extension.BytesField+2 {
		return false
	}
	for b = rest; len(b) > 0; {
		b = other.Consume(b)
		if other.Tag.Number() < firstConcordField {
			return false
		}
	}
	all, k, v := slices.Concat(key.Bytes, value.Bytes, rest), len(key.Bytes), len(key.Bytes)+len(value.Bytes)
	r.Key, r.Value = all[:k:k], all[k:v:v]
	r.ProtoReflect().SetUnknown(all[v:])
	return true
}
