package etcdapi

import (
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/kv"
)

// A result with at least largeResult bytes and manyKeys keys is encoded key by key, which needs
// less memory than a message for each key.
const largeResult, manyKeys = 4 << 20, 1024

// encodeKVs encodes key-value pairs as the protobuf field RangeResponse.kvs. Pass true to include
// Concord's extension fields. To free memory early, it zeroes the elements of the input slice.
func encodeKVs(kvs []kv.KeyValue, wanted bool) []byte {
	const field, usualOverhead = 2, 32
	size := 0
	for i := range kvs {
		size += len(kvs[i].Key) + len(kvs[i].Value) + usualOverhead
	}
	all, pair := make([]byte, 0, size), new(mvccpb.KeyValue)
	var one []byte
	for i := range kvs {
		pair.Reset()
		// Encoding cannot fail, because the fields are bytes and numbers.
		one, _ = proto.MarshalOptions{}.MarshalAppend(one[:0], fromKV(pair, &kvs[i], wanted))
		all, kvs[i] = protowire.AppendBytes(protowire.AppendTag(all, field, protowire.BytesType), one), kv.KeyValue{}
	}
	return all
}
