package kvstream

import (
	"bytes"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/extension"
)

func FuzzPlainPut(f *testing.F) {
	for lease := range int64(2) {
		r := &pb.PutRequest{Key: []byte("key"), Value: []byte("value"), Lease: lease}
		extension.Set(r, &extension.WriteRequest{Wanted: true, Client: make([]byte, 16), Sequence: 7})
		data, _ := proto.Marshal(r)
		if plain := decodePlainPut(data, new(pb.PutRequest)); plain != (lease == 0) {
			f.Errorf("decodePlainPut(%v) returned %v, want %v", r, plain, !plain)
		}
		f.Add(data)
		f.Add(data[:len(data)-1])
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		decoded, got, want := new(pb.PutRequest), new(pb.PutRequest), new(pb.PutRequest)
		buffer := bytes.Clone(data)
		if !decodePlainPut(buffer, decoded) {
			return
		}
		clear(buffer)
		if err := extension.Convert(decoded, got); err != nil { // the library shortens the tags of unknown fields
			t.Fatal(err)
		}
		if err := proto.Unmarshal(data, want); err != nil || !proto.Equal(got, want) {
			t.Errorf("%x is decoded as %v, want %v (error %v)", data, got, want, err)
		}
	})
}
