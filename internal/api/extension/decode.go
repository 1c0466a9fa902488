package extension

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// MaxDepth is the nesting of messages that [Decode] accepts. Each level needs stack memory.
const MaxDepth = 128

var (
	errField = errors.New("the protobuf message is malformed, or contains a group")
	errDepth = fmt.Errorf("the protobuf message has more than %d levels", MaxDepth)
)

// Decode decodes b into m with a bounded stack. The option RecursionLimit is not enough, because it
// does not apply to groups in unknown fields.
func Decode(b []byte, m proto.Message, options proto.UnmarshalOptions) error {
	if err := checkDepth(b, m.ProtoReflect().Descriptor(), MaxDepth); err != nil {
		return err
	}
	options.RecursionLimit = MaxDepth
	return options.Unmarshal(b, m)
}

// checkDepth returns an error if b has a group, or more than the given levels.
func checkDepth(b []byte, message protoreflect.MessageDescriptor, levels int) error {
	if levels == 0 {
		return errDepth
	}
	for len(b) > 0 {
		var f Field
		b = f.Consume(b)
		if f.Tag == Malformed {
			return errField
		}
		if len(f.Bytes) == 0 {
			continue
		}
		field := message.Fields().ByNumber(protowire.Number(f.Tag.Number()))
		if field == nil || field.Message() == nil {
			continue
		}
		if err := checkDepth(f.Bytes, field.Message(), levels-1); err != nil {
			return err
		}
	}
	return nil
}
