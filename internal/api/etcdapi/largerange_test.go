package etcdapi

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/kv"
)

func TestEncodedKeysEqualConvertedOnes(t *testing.T) {
	for _, wanted := range []bool{false, true} {
		kvs := []kv.KeyValue{{Key: []byte("a"), Value: make([]byte, 300), Version: 2, Lease: -1, Expires: 5}, {Key: []byte("b"), ModRevision: 7}}
		want, got := &pb.RangeResponse{Kvs: fromKVs(kvs, wanted)}, new(pb.RangeResponse)
		if err := proto.Unmarshal(encodeKVs(kvs, wanted), got); err != nil || !proto.Equal(got, want) {
			t.Errorf("%v, want %v; error: %v", got, want, err)
		}
	}
}
