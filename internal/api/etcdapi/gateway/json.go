package gateway

import (
	"bytes"
	"io"
	"net/http"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/api/gate"
)

type jsonMarshaler struct {
	*runtime.HTTPBodyMarshaler
	limit    int64 // bytes per message
	elements int   // per message; see boundedReader
	types    extension.JSONTypes
}

func newJSONMarshaler(limit int64, elements int) (jsonMarshaler, error) {
	types, err := extension.NewJSONTypes()
	return jsonMarshaler{&runtime.HTTPBodyMarshaler{Marshaler: &runtime.JSONPb{
		MarshalOptions:   protojson.MarshalOptions{UseProtoNames: true},
		UnmarshalOptions: protojson.UnmarshalOptions{DiscardUnknown: true},
	}}, limit, jsonElementsPerOp * elements, types}, err
}

// NewDecoder returns a decoder that limits the size of each message. Streams and websockets have no
// other size limit.
func (s jsonMarshaler) NewDecoder(r io.Reader) runtime.Decoder {
	from := &boundedReader{reader: r}
	d := s.HTTPBodyMarshaler.NewDecoder(from)
	held, ok := r.(interface{ MessageComplete() })
	return runtime.DecoderFunc(func(v any) error {
		if ok {
			defer held.MessageComplete()
		}
		from.left, from.elements = s.limit, s.elements
		m, ok := v.(proto.Message)
		if !ok {
			return d.Decode(v)
		}
		extended := s.types.New(m)
		if extended == nil {
			return d.Decode(v)
		}
		if err := d.Decode(extended); err != nil {
			return err
		}
		return extension.Convert(extended, m)
	})
}

// boundedReader limits the number of bytes that can be read of a JSON text. It also limits the number of JSON elements, because a
// small element needs far more memory after decoding than its text does.
type boundedReader struct {
	reader   io.Reader
	left     int64 // bytes that may still be read
	elements int   // opening braces and commas that may still be read
}

func (r *boundedReader) Read(p []byte) (int, error) {
	if r.left <= 0 {
		return 0, &http.MaxBytesError{}
	}
	n, err := r.reader.Read(p[:min(int64(len(p)), r.left)])
	r.left -= int64(n)
	r.elements -= bytes.Count(p[:n], []byte{'{'}) + bytes.Count(p[:n], []byte{','})
	if r.elements < 0 {
		return 0, gate.ErrTooManyElements
	}
	return n, err
}

// Marshal encodes a response or an error as JSON. Like etcd's gateway, it omits error details. It
// includes Concord's extension fields, which are set only if the client requested them.
func (s jsonMarshaler) Marshal(v any) ([]byte, error) {
	switch v := v.(type) {
	case *spb.Status:
		v.Details = nil
	case map[string]proto.Message:
		if st, ok := v["error"].(*spb.Status); ok {
			st.Details = nil
		}
	case map[string]any: // a message of a stream
		if m, ok := v["result"].(proto.Message); ok {
			return s.HTTPBodyMarshaler.Marshal(map[string]any{"result": s.withExtensions(m)})
		}
	case proto.Message:
		return s.HTTPBodyMarshaler.Marshal(s.withExtensions(v))
	}
	return s.HTTPBodyMarshaler.Marshal(v)
}

// withExtensions returns m in a form whose JSON includes the fields that etcd does not have.
func (s jsonMarshaler) withExtensions(m proto.Message) proto.Message {
	extended := s.types.New(m)
	if extended == nil || extension.Convert(m, extended) != nil {
		return m
	}
	return extended
}
