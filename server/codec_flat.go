package server

import (
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/flat"
)

// encodedSize returns the size in bytes of the encoded response v.
func encodedSize(v any) int {
	if f, ok := flat.Of(v); ok {
		return f.Size()
	}
	message, _ := v.(proto.Message)
	return proto.Size(message)
}
