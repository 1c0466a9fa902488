// Package extension reads and writes Concord's fields in the messages of etcd's API.
// api/concord.proto defines these fields, and 'make proto' generates their Go types.
//
// Etcd's generated Go types do not contain Concord's fields, so the package stores them
// in the unknown fields of a message. Protobuf encodes unknown fields like all others.
package extension

import "google.golang.org/protobuf/proto"

// Get decodes Concord's extension fields from the unknown protobuf fields of the etcd message m. It
// returns nil if m has none.
func Get[T any, P interface {
	*T
	proto.Message
}](m proto.Message) (P, error) {
	b := m.ProtoReflect().GetUnknown()
	if len(b) == 0 {
		return nil, nil
	}
	fields := P(new(T))
	if err := Decode(b, fields, proto.UnmarshalOptions{DiscardUnknown: true}); err != nil {
		return nil, err
	}
	return fields, nil
}

// Set replaces Concord's fields in the etcd message m. If a text in fields is not valid
// UTF-8, m has no Concord fields afterwards.
func Set(m, fields proto.Message) {
	b, err := proto.Marshal(fields)
	if err != nil {
		b = nil
	}
	m.ProtoReflect().SetUnknown(b)
}
