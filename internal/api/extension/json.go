package extension

import (
	"fmt"
	"strings"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

// fieldsOf lists the extension fields that Concord adds to etcd's protobuf messages. It maps each
// message name to the type that defines these fields. Requests that are not listed use [Request].
var fieldsOf = map[protoreflect.FullName]proto.Message{
	"etcdserverpb.RangeRequest":            (*ReadRequest)(nil),
	"etcdserverpb.PutRequest":              (*WriteRequest)(nil),
	"etcdserverpb.DeleteRangeRequest":      (*WriteRequest)(nil),
	"etcdserverpb.TxnRequest":              (*WriteRequest)(nil),
	"etcdserverpb.LeaseGrantRequest":       (*WriteRequest)(nil),
	"etcdserverpb.SnapshotRequest":         (*SnapshotRequest)(nil),
	"etcdserverpb.WatchCreateRequest":      (*WatchCreateRequest)(nil),
	"etcdserverpb.RangeResponse":           (*RangeResponse)(nil),
	"etcdserverpb.ResponseHeader":          (*ResponseHeader)(nil),
	"etcdserverpb.LeaseGrantResponse":      (*Lease)(nil),
	"etcdserverpb.LeaseKeepAliveResponse":  (*Lease)(nil),
	"etcdserverpb.LeaseTimeToLiveResponse": (*Lease)(nil),
	"etcdserverpb.WatchResponse":           (*WatchResponse)(nil),
	"etcdserverpb.StatusResponse":          (*StatusResponse)(nil),
	"mvccpb.KeyValue":                      (*KeyValue)(nil),
	"mvccpb.Event":                         (*Event)(nil),
}

// Convert copies the fields of a message to a message of another type. Both types must
// have the same field numbers.
func Convert(from, to proto.Message) error {
	b, err := proto.Marshal(from)
	if err != nil {
		return err
	}
	return proto.Unmarshal(b, to)
}

// JSONTypes contains descriptors of etcd's messages that include Concord's fields. The
// JSON encoding needs them, because etcd's Go types have no names for these fields.
type JSONTypes struct{ files *protoregistry.Files }

// NewJSONTypes builds the descriptors.
func NewJSONTypes() (JSONTypes, error) {
	files := new(protoregistry.Files)
	var imports []string
	add := func(f protoreflect.FileDescriptor) error {
		imports = append(imports, f.Path())
		return files.RegisterFile(f)
	}
	if err := add((*spb.Status)(nil).ProtoReflect().Descriptor().ParentFile()); err != nil {
		return JSONTypes{}, err
	}
	for _, m := range []proto.Message{(*mvccpb.KeyValue)(nil), (*authpb.User)(nil), (*pb.ResponseHeader)(nil)} {
		p := protodesc.ToFileDescriptorProto(m.ProtoReflect().Descriptor().ParentFile())
		p.Dependency, p.Service = append([]string(nil), imports...), nil
		for _, message := range p.MessageType {
			addFields(p.GetPackage(), message)
		}
		f, err := protodesc.NewFile(p, files)
		if err == nil {
			err = add(f)
		}
		if err != nil {
			return JSONTypes{}, fmt.Errorf("add Concord's fields to %s: %w", p.GetName(), err)
		}
	}
	return JSONTypes{files}, nil
}

// New returns an empty message of m's type that also has Concord's fields. If m is not
// an etcd message, it returns nil.
func (t JSONTypes) New(m proto.Message) proto.Message {
	d, err := t.files.FindDescriptorByName(m.ProtoReflect().Descriptor().FullName())
	if err != nil {
		return nil
	}
	return dynamicpb.NewMessage(d.(protoreflect.MessageDescriptor))
}

func addFields(pkg string, to *descriptorpb.DescriptorProto) {
	own := fieldsOf[protoreflect.FullName(pkg+"."+to.GetName())]
	if own == nil && strings.HasSuffix(to.GetName(), "Request") {
		own = (*Request)(nil)
	}
	if own == nil {
		return
	}
	for _, f := range protodesc.ToDescriptorProto(own.ProtoReflect().Descriptor()).Field {
		f.OneofIndex, f.Proto3Optional = nil, nil
		to.Field = append(to.Field, f)
	}
}
