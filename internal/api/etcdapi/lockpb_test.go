package etcdapi_test

import (
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/concord-kv/concord/internal/api/etcdapi/lockpb"
)

// TestLockSchemaRoutes checks the gateway paths, which are options of the methods.
func TestLockSchemaRoutes(t *testing.T) {
	s := lockpb.New()
	for method, want := range map[protoreflect.MethodDescriptor]string{
		s.Lock.Methods().ByName("Unlock"): "/v3/lock/unlock", s.Election.Methods().ByName("Observe"): "/v3/election/observe",
	} {
		if got := lockpb.Route(method); got != want {
			t.Errorf("the path of %s is %q, want %q", method.FullName(), got, want)
		}
	}
}

// TestLockSchemaUnregistered checks that the types are not in the global registry: a
// program that also links etcd's types would panic.
func TestLockSchemaUnregistered(t *testing.T) {
	s := lockpb.New()
	for _, d := range []protoreflect.ServiceDescriptor{s.Lock, s.Election} {
		if _, err := protoregistry.GlobalFiles.FindDescriptorByName(d.FullName()); err == nil {
			t.Errorf("%s is in the global registry", d.FullName())
		}
		if got, err := s.FindDescriptorByName(d.FullName()); err != nil || got != protoreflect.Descriptor(d) {
			t.Errorf("%s: %v, %v", d.FullName(), got, err)
		}
		if _, err := s.FindFileByPath(d.ParentFile().Path()); err != nil {
			t.Error(err)
		}
	}
	if _, err := s.FindDescriptorByName("etcdserverpb.KV"); err != nil {
		t.Error(err)
	}
	if _, err := s.FindFileByPath("nothing.proto"); err == nil {
		t.Error("FindFileByPath returned a file that does not exist")
	}
}

func TestLockSchemaMessage(t *testing.T) {
	m := lockpb.New().Election.Methods().ByName("Proclaim").Input()
	key := lockpb.NewMessage(m.Fields().ByName("leader").Message()).With("rev", int64(7)).With("key", []byte("k"))
	text, err := proto.MarshalOptions{Deterministic: true}.Marshal(lockpb.NewMessage(m).With("leader", key).With("value", []byte("v")).Interface())
	if err != nil {
		t.Fatal(err)
	}
	if want := "\x0a\x05\x12\x01k\x18\x07\x12\x01v"; string(text) != want {
		t.Errorf("%q, want %q", text, want)
	}
	back := lockpb.NewMessage(m)
	if _, ok := back.Sub("leader"); ok {
		t.Error("an empty message has a leader")
	}
	if err := proto.Unmarshal(text, back.Interface()); err != nil {
		t.Fatal(err)
	}
	if leader, ok := back.Sub("leader"); !ok || leader.Int64("rev") != 7 || string(leader.Bytes("key")) != "k" {
		t.Errorf("%v", back)
	}
}
