package etcdapi_test

import (
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/concord-kv/concord/internal/api/extension"
)

// TestWireFormat compares the encoding with that of earlier versions, which
// members and clients of these versions read and write.
func TestWireFormat(t *testing.T) {
	client := []byte("0123456789abcdef")
	for _, c := range []struct {
		name   string
		fields proto.Message
		want   string
	}{
		{"request", &extension.Request{Wanted: true}, "\xc0\x3e\x01"},
		{"read", &extension.ReadRequest{Wanted: true, Level: proto.Uint64(2)}, "\xc0\x3e\x01\xc8\x3e\x02"},
		{"write", &extension.WriteRequest{Wanted: true, TtlMs: proto.Uint64(300), Client: client, Sequence: 9}, "\xc0\x3e\x01\xc8\x3e\xac\x02\x92\x3f\x100123456789abcdef\x98\x3f\x09"},
		{"snapshot", &extension.SnapshotRequest{Wanted: true, Format: 1}, "\xc0\x3e\x01\xc8\x3e\x01"},
		{"header", &extension.ResponseHeader{TimeMs: proto.Uint64(0)}, "\xc8\x3e\x00"},
		{"key", &extension.KeyValue{ExpiresMs: 5}, "\xc8\x3e\x05"},
		{"lease", &extension.Lease{TtlMs: proto.Uint64(7), LeftMs: proto.Uint64(0)}, "\xc8\x3e\x07\xd0\x3e\x00"},
		{"status", &extension.StatusResponse{ConcordVersion: "1", Role: 3, CompactRevision: 4, Hash: 5, Keys: 6}, "\xca\x3e\x011\xd0\x3e\x03\xd8\x3e\x04\xe0\x3e\x05\xe8\x3e\x06"},
	} {
		m := new(pb.PutRequest)
		extension.Set(m, c.fields)
		if got := string(m.ProtoReflect().GetUnknown()); got != c.want {
			t.Errorf("%s is encoded as %q, want %q", c.name, got, c.want)
		}
		back := c.fields.ProtoReflect().New().Interface()
		if err := proto.Unmarshal(m.ProtoReflect().GetUnknown(), back); err != nil || !proto.Equal(back, c.fields) {
			t.Errorf("%s is decoded as %v, error %v; want %v", c.name, back, err, c.fields)
		}
	}
}

// TestGetOther checks that fields of later versions are ignored.
func TestGetOther(t *testing.T) {
	m := new(pb.RangeRequest)
	m.ProtoReflect().SetUnknown(protoreflect.RawFields("\xc0\x3e\x01\x98\x7d\x05"))
	if x, err := extension.Get[extension.ReadRequest](m); err != nil || !x.GetWanted() {
		t.Errorf("got %v, error %v; want wanted", x, err)
	}
}

// TestExtensionJSON converts a request from JSON and a response to JSON, with nested
// Concord fields.
func TestExtensionJSON(t *testing.T) {
	types, err := extension.NewJSONTypes()
	if err != nil {
		t.Fatal(err)
	}
	request := new(pb.TxnRequest)
	dynamic := types.New(request)
	if err := protojson.Unmarshal([]byte(`{"wanted":true,"success":[{"request_put":{"key":"aw==","ttl_ms":"5000"}}]}`), dynamic); err != nil {
		t.Fatal(err)
	}
	if err := extension.Convert(dynamic, request); err != nil {
		t.Fatal(err)
	}
	put := request.Success[0].GetRequestPut()
	if own, err := extension.Get[extension.WriteRequest](put); err != nil || string(put.Key) != "k" || own.GetTtlMs() != 5000 {
		t.Errorf("got the put %v with %v, error %v; want the key k and ttl_ms 5000", put, own, err)
	}
	response := &pb.PutResponse{Header: &pb.ResponseHeader{Revision: 3}}
	extension.Set(response.Header, &extension.ResponseHeader{TimeMs: proto.Uint64(12)})
	dynamic = types.New(response)
	if err := extension.Convert(response, dynamic); err != nil {
		t.Fatal(err)
	}
	if got := dynamic.ProtoReflect().Get(dynamic.ProtoReflect().Descriptor().Fields().ByName("header")).Message(); got.Get(got.Descriptor().Fields().ByName("time_ms")).Uint() != 12 {
		t.Errorf("the header is %v, want time_ms 12", got)
	}
}
