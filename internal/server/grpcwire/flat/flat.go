// Package flat encodes the two most frequent responses of gRPC streams by hand: responses with
// watch events, and responses to lease renewals. Encoding with the protobuf library would take 15 %
// of the CPU time that the server spends per watch event.
package flat

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
)

// Response is a response with watch events, or the response to a lease renewal.
type Response struct {
	Header *pb.ResponseHeader // not nil
	// ID is the watch ID or lease ID (protobuf field 2). TTL is the lease's TTL (field 3). Fragment
	// is 1 for a fragment of a watch response (field 7). Zero values are not sent.
	ID, TTL, Fragment uint64
	// Encoded contains additional fields in the protobuf wire format, for example watch events. It
	// corresponds to the "unknown fields" of a protobuf message.
	Encoded []byte
}

// Of converts a protobuf watch response or lease keep-alive response to a [Response]. It returns
// false for any other message, and if v uses a field that Response cannot represent.
func Of(v any) (f Response, ok bool) {
	switch r := v.(type) {
	case *pb.WatchResponse:
		if r.GetHeader() != nil && !r.Created && !r.Canceled && r.CompactRevision == 0 && r.CancelReason == "" && len(r.Events) == 0 {
			return Response{r.Header, uint64(r.WatchId), 0, protowire.EncodeBool(r.Fragment), r.ProtoReflect().GetUnknown()}, true
		}
	case *pb.LeaseKeepAliveResponse:
		if r.GetHeader() != nil {
			return Response{r.Header, uint64(r.ID), uint64(r.TTL), 0, r.ProtoReflect().GetUnknown()}, true
		}
	}
	return f, false
}

// Size returns the size in bytes of the encoded response.
func (f *Response) Size() int {
	return 1 + protowire.SizeBytes(headerSize(f.Header)) + numberSize(f.ID) + numberSize(f.TTL) + numberSize(f.Fragment) + len(f.Encoded)
}

// headBytes is the initial size of the buffer into which Marshal encodes the header and the numeric
// fields of a Response. They usually fit.
const headBytes = 80

// Marshal encodes f. It does not copy the bytes in f.Encoded, because many responses share them.
func (f *Response) Marshal() mem.BufferSlice {
	// One allocation contains all parts of the result.
	out := new(struct {
		head  [headBytes]byte
		parts [2]mem.SliceBuffer
		list  [2]mem.Buffer
	})
	out.parts = [2]mem.SliceBuffer{f.appendNumbers(appendHeader(out.head[:0], f.Header)), f.Encoded}
	out.list = [2]mem.Buffer{&out.parts[0], &out.parts[1]}
	return out.list[:1+min(len(f.Encoded), 1)]
}

func (f *Response) appendNumbers(dst []byte) []byte {
	return appendNumber(appendNumber(appendNumber(dst, 2, f.ID), 3, f.TTL), 7, f.Fragment)
}

// appendHeader appends h as the protobuf field with the number 1.
func appendHeader(dst []byte, h *pb.ResponseHeader) []byte {
	dst = protowire.AppendVarint(protowire.AppendTag(dst, 1, protowire.BytesType), uint64(headerSize(h)))
	dst = appendNumber(appendNumber(dst, 1, h.ClusterId), 2, h.MemberId)
	dst = appendNumber(appendNumber(dst, 3, uint64(h.Revision)), 4, h.RaftTerm)
	return append(dst, h.ProtoReflect().GetUnknown()...)
}

// headerSize returns the size in bytes of the encoded fields of h.
func headerSize(h *pb.ResponseHeader) int {
	return numberSize(h.ClusterId) + numberSize(h.MemberId) + numberSize(uint64(h.Revision)) + numberSize(h.RaftTerm) +
		len(h.ProtoReflect().GetUnknown())
}

// numberSize returns the encoded size of a protobuf varint field, as appendNumber writes it. It
// assumes a one-byte tag, so the field number must be below 16.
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
