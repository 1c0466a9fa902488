package client

import (
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
)

// Combined puts and reads are encoded without etcd's generated types, to avoid their allocations.
// The field numbers are those of etcd's rpc.proto and kv.proto, and from 1000 those of
// api/concord.proto.

// appendPut appends the protobuf encoding of the PutRequest for op to b. The result is the same as
// the encoding of fromPut's result.
func appendPut(b []byte, op *kv.Op, id kv.RequestID) []byte {
	b = extension.AppendBytes(b, 1, op.Key)
	b = extension.AppendBytes(b, 2, op.Value)
	b = extension.AppendInteger(b, 3, uint64(op.Lease))
	b = appendBool(b, 4, op.PrevKV)
	b = appendBool(b, 5, op.IgnoreValue)
	b = appendBool(b, 6, op.IgnoreLease)
	b = appendBool(b, 1000, true)
	if op.TTL > 0 {
		b = extension.AppendInteger(b, 1001, milliseconds(op.TTL))
		b = extension.AppendInteger(b, 1002, uint64(op.Expires))
	}
	if !id.IsZero() {
		b = extension.AppendBytes(b, 1010, id.Client[:])
		b = extension.AppendInteger(b, 1011, id.Seq)
	}
	return b
}

// appendRange encodes r as a protobuf RangeRequest and appends it to b. It produces the same bytes
// as marshaling rangeRequest(r).
func appendRange(b []byte, r *kv.Range) []byte {
	b = extension.AppendBytes(b, 1, r.Key)
	b = extension.AppendBytes(b, 2, r.End)
	b = extension.AppendInteger(b, 3, uint64(r.Limit))
	b = extension.AppendInteger(b, 4, uint64(r.Revision))
	b = extension.AppendInteger(b, 5, uint64(r.Sort.Order))
	b = extension.AppendInteger(b, 6, uint64(r.Sort.By))
	b = appendBool(b, 7, r.Level == kv.Eventual)
	b = appendBool(b, 8, r.KeysOnly)
	b = appendBool(b, 9, r.CountOnly)
	b = extension.AppendInteger(b, 10, uint64(r.MinMod))
	b = extension.AppendInteger(b, 11, uint64(r.MaxMod))
	b = extension.AppendInteger(b, 12, uint64(r.MinCreate))
	b = extension.AppendInteger(b, 13, uint64(r.MaxCreate))
	b = appendBool(b, 1000, true)
	if r.Level == kv.Leader {
		b = extension.AppendInteger(b, 1001, uint64(r.Level))
	}
	return b
}

func appendBool(b []byte, number protowire.Number, value bool) []byte {
	return extension.AppendInteger(b, number, protowire.EncodeBool(value))
}

// keysResponse is a decoded RangeResponse or PutResponse. One type serves both, because
// RangeResponse.kvs and PutResponse.prev_kv have the same protobuf field number.
type keysResponse struct {
	kv.RangeResult
	cluster uint64
}

// decode decodes the protobuf message b into r, and returns false if b is malformed. It copies the
// data, so b can be reused.
func (r *keysResponse) decode(b []byte, keysOnly bool) bool {
	for f := (extension.Field{}); len(b) > 0; {
		b = f.Consume(b)
		switch f.Tag {
		case extension.Malformed:
			return false
		case extension.BytesField + 1:
			if !r.decodeHeader(f.Bytes) {
				return false
			}
		case extension.BytesField + 2:
			k, ok := decodeKV(f.Bytes)
			if !ok {
				return false
			}
			if keysOnly {
				k.Value = nil
			}
			r.KVs = append(r.KVs, k)
		case extension.IntegerField + 3:
			r.More = f.Integer != 0
		case extension.IntegerField + 4:
			r.Count = int64(f.Integer)
		}
	}
	return true
}

func (r *keysResponse) decodeHeader(b []byte) bool {
	for f := (extension.Field{}); len(b) > 0; {
		b = f.Consume(b)
		switch f.Tag {
		case extension.Malformed:
			return false
		case extension.IntegerField + 1:
			r.cluster = f.Integer
		case extension.IntegerField + 3:
			r.Revision = kv.Revision(f.Integer)
		case extension.IntegerField + 1001:
			r.Time = kv.Time(f.Integer)
		}
	}
	return true
}

func decodeKV(b []byte) (k kv.KeyValue, ok bool) {
	for f := (extension.Field{}); len(b) > 0; {
		b = f.Consume(b)
		switch f.Tag {
		case extension.Malformed:
			return k, false
		case extension.BytesField + 1:
			k.Key = f.Bytes
		case extension.IntegerField + 2:
			k.CreateRevision = kv.Revision(f.Integer)
		case extension.IntegerField + 3:
			k.ModRevision = kv.Revision(f.Integer)
		case extension.IntegerField + 4:
			k.Version = int64(f.Integer)
		case extension.BytesField + 5:
			k.Value = f.Bytes
		case extension.IntegerField + 6:
			k.Lease = kv.LeaseID(f.Integer)
		case extension.IntegerField + 1001:
			k.Expires = kv.Time(f.Integer)
		}
	}
	// Copy the key and the value, because the memory of b is reused. Keep an empty value non-nil,
	// because nil means that the request has excluded values.
	k.Key = append([]byte(nil), k.Key...)
	k.Value = append([]byte{}, k.Value...)
	return k, true
}
