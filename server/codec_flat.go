package server

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// flatResponse is a response with watch events, or the response to a lease renewal. The server
// encodes it by hand. Encoding with the protobuf library would take 15 % of the CPU time that the
// server spends per watch event.
type flatResponse struct {
	header *pb.ResponseHeader
	// id, ttl and fragment are the protobuf fields with the numbers 2, 3 and 7. A field with the
	// value 0 is not sent.
	id, ttl, fragment uint64
	// The field encoded contains the unknown fields of the protobuf message. Package etcdapi uses
	// the unknown fields to pass watch events that are already encoded.
	encoded []byte
}

// flatten returns v as a flatResponse. ok is false if v has another type or other fields.
func flatten(v any) (f flatResponse, ok bool) {
	switch r := v.(type) {
	case *pb.WatchResponse:
		if r.GetHeader() != nil && !r.Created && !r.Canceled && r.CompactRevision == 0 && r.CancelReason == "" && len(r.Events) == 0 {
			return flatResponse{r.Header, uint64(r.WatchId), 0, protowire.EncodeBool(r.Fragment), r.ProtoReflect().GetUnknown()}, true
		}
	case *pb.LeaseKeepAliveResponse:
		if r.GetHeader() != nil {
			return flatResponse{r.Header, uint64(r.ID), uint64(r.TTL), 0, r.ProtoReflect().GetUnknown()}, true
		}
	}
	return f, false
}

// flatHeadBytes is the buffer size for the output of flatResponse.appendHead. This size is usually
// sufficient.
const flatHeadBytes = 80

// appendHead appends the encoding of all fields except f.encoded.
func (f *flatResponse) appendHead(dst []byte) []byte {
	h := f.header
	dst = protowire.AppendVarint(protowire.AppendTag(dst, 1, protowire.BytesType), uint64(f.headerSize()))
	dst = appendNumber(appendNumber(dst, 1, h.ClusterId), 2, h.MemberId)
	dst = appendNumber(appendNumber(dst, 3, uint64(h.Revision)), 4, h.RaftTerm)
	dst = append(dst, h.ProtoReflect().GetUnknown()...)
	return appendNumber(appendNumber(appendNumber(dst, 2, f.id), 3, f.ttl), 7, f.fragment)
}

// headerSize returns the size in bytes of the encoded fields of f.header.
func (f *flatResponse) headerSize() int {
	h := f.header
	return numberSize(h.ClusterId) + numberSize(h.MemberId) + numberSize(uint64(h.Revision)) + numberSize(h.RaftTerm) + len(h.ProtoReflect().GetUnknown())
}

// numberSize returns the number of bytes that appendNumber appends for a field with a number below 16.
func numberSize(value uint64) int {
	if value == 0 {
		return 0
	}
	return 1 + protowire.SizeVarint(value)
}

func appendNumber(dst []byte, field protowire.Number, value uint64) []byte {
	if value == 0 {
		return dst
	}
	return protowire.AppendVarint(protowire.AppendTag(dst, field, protowire.VarintType), value)
}

// marshal encodes f. It does not copy the bytes in f.encoded, because many responses share them.
func (f *flatResponse) marshal() mem.BufferSlice {
	// One allocation contains all parts of the result.
	out := new(struct {
		head  [flatHeadBytes]byte
		parts [2]mem.SliceBuffer
		list  [2]mem.Buffer
	})
	out.parts = [2]mem.SliceBuffer{f.appendHead(out.head[:0]), f.encoded}
	out.list = [2]mem.Buffer{&out.parts[0], &out.parts[1]}
	return out.list[:1+min(len(f.encoded), 1)]
}

// encodedSize returns the size in bytes of the encoded response v.
func encodedSize(v any) int {
	if f, ok := flatten(v); ok {
		return 1 + protowire.SizeBytes(f.headerSize()) + numberSize(f.id) + numberSize(f.ttl) + numberSize(f.fragment) + len(f.encoded)
	}
	message, _ := v.(proto.Message)
	return proto.Size(message)
}

// unmarshalRenewal decodes a request that contains only a lease ID, and returns false for any other data. This saves
// 4 % of the CPU time of a lease renewal on a stream.
func unmarshalRenewal(data []byte, r *pb.LeaseKeepAliveRequest) bool {
	if len(data) == 0 || uint64(data[0]) != protowire.EncodeTag(1, protowire.VarintType) {
		return false
	}
	id, n := protowire.ConsumeVarint(data[1:])
	if n != len(data)-1 {
		return false
	}
	*r = pb.LeaseKeepAliveRequest{ID: int64(id)}
	return true
}
