// Package lockpb describes etcd's gRPC services v3lockpb.Lock and v3electionpb.Election. 'make
// proto' generates descriptors.binpb from api/lock.proto and api/election.proto. It adds
// api/kvstream.proto for gRPC reflection.
//
// The message types are dynamic, and are not registered globally. If they were, a program that also
// links etcd's server would panic on duplicate names.
package lockpb

import (
	_ "embed" // for descriptors.binpb
	"fmt"

	_ "go.etcd.io/etcd/api/v3/etcdserverpb" // registers the types that the descriptors use
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

//go:embed descriptors.binpb
var descriptors []byte

// Schema contains the descriptors of the services Lock and Election. It implements
// [protodesc.Resolver] for them and for all globally registered types. It is immutable.
type Schema struct {
	Lock, Election protoreflect.ServiceDescriptor
	files          *protoregistry.Files
}

// New parses the embedded file descriptors.binpb.
func New() *Schema {
	set := new(descriptorpb.FileDescriptorSet)
	if err := proto.Unmarshal(descriptors, set); err != nil {
		panic(fmt.Sprintf("lockpb: decode descriptors.binpb: %v", err))
	}
	s := &Schema{files: new(protoregistry.Files)}
	s.Lock, s.Election = s.add(set.File[0]), s.add(set.File[1])
	s.add(set.File[2])
	return s
}

// add registers a file and returns its service.
func (s *Schema) add(p *descriptorpb.FileDescriptorProto) protoreflect.ServiceDescriptor {
	f, err := protodesc.NewFile(p, protoregistry.GlobalFiles)
	if err == nil {
		err = s.files.RegisterFile(f)
	}
	if err != nil {
		panic(fmt.Sprintf("lockpb: %s: %v", p.GetName(), err))
	}
	return f.Services().Get(0)
}

// FindFileByPath returns the descriptor of a file in descriptors.binpb, or of
// a globally registered file.
func (s *Schema) FindFileByPath(path string) (protoreflect.FileDescriptor, error) {
	if f, err := s.files.FindFileByPath(path); err == nil {
		return f, nil
	}
	return protoregistry.GlobalFiles.FindFileByPath(path)
}

// FindDescriptorByName returns the descriptor of a message, service or other symbol.
func (s *Schema) FindDescriptorByName(name protoreflect.FullName) (protoreflect.Descriptor, error) {
	if d, err := s.files.FindDescriptorByName(name); err == nil {
		return d, nil
	}
	return protoregistry.GlobalFiles.FindDescriptorByName(name)
}

// Route returns the URL path of the method m in the JSON gateway.
func Route(m protoreflect.MethodDescriptor) string {
	rule, _ := proto.GetExtension(m.Options(), annotations.E_Http).(*annotations.HttpRule)
	return rule.GetPost()
}

// FullMethod returns the gRPC name of m.
func FullMethod(m protoreflect.MethodDescriptor) string {
	return "/" + string(m.Parent().FullName()) + "/" + string(m.Name())
}

// Message is a dynamic message with access to its fields by name.
type Message struct{ protoreflect.Message }

// NewMessage returns an empty message.
func NewMessage(d protoreflect.MessageDescriptor) Message {
	return Message{dynamicpb.NewMessage(d)}
}

// Bytes returns the value of a field. The value shares its memory with the message.
func (m Message) Bytes(field protoreflect.Name) []byte { return m.Get(m.field(field)).Bytes() }

// Int64 returns the field's value.
func (m Message) Int64(field protoreflect.Name) int64 { return m.Get(m.field(field)).Int() }

// Sub returns the message in a field, and reports whether the field is set.
func (m Message) Sub(field protoreflect.Name) (Message, bool) {
	f := m.field(field)
	return Message{m.Get(f).Message()}, m.Has(f)
}

// With sets a field and returns m. value is a []byte, an int64 or a
// [protoreflect.Message].
func (m Message) With(field protoreflect.Name, value any) Message {
	if v, ok := value.(Message); ok {
		value = v.Message
	}
	m.Set(m.field(field), protoreflect.ValueOf(value))
	return m
}

func (m Message) field(name protoreflect.Name) protoreflect.FieldDescriptor {
	return m.Descriptor().Fields().ByName(name)
}
