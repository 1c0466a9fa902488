package gateway

import (
	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/extension"
)

type jsonMarshaler struct {
	*runtime.HTTPBodyMarshaler
	types extension.JSONTypes
}

func newJSONMarshaler() (jsonMarshaler, error) {
	types, err := extension.NewJSONTypes()
	marshaler := &runtime.JSONPb{MarshalOptions: protojson.MarshalOptions{UseProtoNames: true}}
	return jsonMarshaler{&runtime.HTTPBodyMarshaler{Marshaler: marshaler}, types}, err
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
