package client

import (
	"bytes"
	"math/rand"
	"reflect"
	"testing"
	"testing/quick"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
)

// randomFields sets about half of the fields of a struct, including fields that later versions add.
func randomFields[T any](rng *rand.Rand) *T {
	result := new(T)
	for _, field := range reflect.ValueOf(result).Elem().Fields() {
		if field.CanSet() && field.Kind() != reflect.Pointer && rng.Intn(2) == 0 {
			if value, ok := quick.Value(field.Type(), rng); ok {
				field.Set(value)
			}
		}
	}
	return result
}

func TestCombinedRequestsEqualUnaryRequests(t *testing.T) {
	t.Parallel()
	for seed := range int64(300) {
		rng := rand.New(rand.NewSource(seed))
		op, id, r := randomFields[kv.Op](rng), *randomFields[kv.RequestID](rng), randomFields[kv.Range](rng)
		r.Level %= 3
		for request, got := range map[proto.Message][]byte{
			fromPut(op, writeFields(id)): appendPut(nil, op, id), rangeRequest(r): appendRange(nil, r),
		} {
			if want, err := proto.Marshal(request); err != nil || !bytes.Equal(got, want) {
				t.Fatalf("seed %d: %v is encoded as %x, want %x (error %v)", seed, request, got, want, err)
			}
		}
	}
}

func FuzzKeysResponse(f *testing.F) {
	header := &pb.ResponseHeader{ClusterId: 1, MemberId: 2, Revision: 3, RaftTerm: 4}
	extension.Set(header, &extension.ResponseHeader{TimeMs: proto.Uint64(5), AcceptsExpires: true})
	key := &mvccpb.KeyValue{Key: []byte("k"), Value: []byte("v"), CreateRevision: 6, ModRevision: 7, Version: 8, Lease: -9}
	extension.Set(key, &extension.KeyValue{ExpiresMs: 10})
	for _, m := range []proto.Message{
		&pb.PutResponse{Header: header, PrevKv: key},
		&pb.RangeResponse{Header: header, Kvs: []*mvccpb.KeyValue{key, {Key: []byte("empty")}}, More: true, Count: 11},
	} {
		data, _ := proto.Marshal(m)
		f.Add(data, false)
		f.Add(data, true)
		f.Add(data[:len(data)-1], false)
	}
	f.Fuzz(func(t *testing.T, data []byte, keysOnly bool) {
		var got keysResponse
		var m pb.RangeResponse
		buffer := bytes.Clone(data)
		if !got.decode(buffer, keysOnly) {
			return // unlike the library, decode also rejects groups
		}
		clear(buffer)
		err := proto.Unmarshal(data, &m)
		var c Client
		result := toRange(&kv.Range{KeysOnly: keysOnly}, &m, c.header(m.Header))
		want := keysResponse{result, m.Header.GetClusterId()}
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%x is decoded as %+v, want %+v (error %v)", data, got, want, err)
		}
	})
}
