package extension

import "google.golang.org/protobuf/encoding/protowire"

// Tag identifies a protobuf field by its wire type and its field number. It is the sum of both:
// BytesField + 2 is the length-delimited field with the number 2.
type Tag uint64

// The types of fields. Malformed has no number.
const (
	Malformed Tag = iota << 32
	IntegerField
	BytesField
	otherField
)

// Number returns the protobuf field number in the tag t, or 0 if t is [Malformed].
func (t Tag) Number() uint32 { return uint32(t) }

// Field is a field of an encoded protobuf message. Its Tag determines whether Integer or Bytes is
// valid.
type Field struct {
	Tag     Tag
	Integer uint64
	Bytes   []byte
}

// Consume decodes the first protobuf field of b into f, and returns the bytes after this field.
// f.Bytes points into b.
func (f *Field) Consume(b []byte) (rest []byte) {
	f.Tag = Malformed
	number, kind, n := protowire.ConsumeTag(b)
	if n < 0 || number > protowire.MaxValidNumber {
		return nil
	}
	tag := otherField
	switch b = b[n:]; kind {
	case protowire.VarintType:
		tag = IntegerField
		f.Integer, n = protowire.ConsumeVarint(b)
	case protowire.BytesType:
		tag = BytesField
		f.Bytes, n = protowire.ConsumeBytes(b)
	case protowire.StartGroupType: // groups can be nested deeply, and proto3 has none
		return nil
	default:
		n = protowire.ConsumeFieldValue(number, kind, b)
	}
	if n < 0 {
		return nil
	}
	f.Tag = tag + Tag(number)
	return b[n:]
}

// AppendInteger appends a field unless its value is 0.
func AppendInteger(b []byte, number protowire.Number, value uint64) []byte {
	if value == 0 {
		return b
	}
	return protowire.AppendVarint(protowire.AppendTag(b, number, protowire.VarintType), value)
}

// AppendBytes appends a field unless its value is empty.
func AppendBytes(b []byte, number protowire.Number, value []byte) []byte {
	if len(value) == 0 {
		return b
	}
	return protowire.AppendBytes(protowire.AppendTag(b, number, protowire.BytesType), value)
}
