package client

import (
	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
)

// writeFields returns the fields that Concord adds to a write request of the etcd API. id is the
// request ID; it may be zero.
func writeFields(id kv.RequestID) *extension.WriteRequest {
	x := &extension.WriteRequest{Wanted: true}
	if !id.IsZero() {
		x.Client = id.Client[:]
		x.Sequence = id.Seq
	}
	return x
}
