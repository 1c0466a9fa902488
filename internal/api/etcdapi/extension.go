package etcdapi

import (
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// fieldsOf returns the fields that Concord has added to an etcd request, or nil if the request has
// none.
func fieldsOf[T any, P interface {
	*T
	proto.Message
}](request proto.Message) (P, error) {
	x, err := extension.Get[T, P](request)
	if err != nil {
		return nil, errExtension
	}
	return x, nil
}

// writeFields extracts the extra fields that Concord adds to etcd's write requests. It also returns
// the request ID that these fields contain.
func writeFields(request proto.Message) (x *extension.WriteRequest, id kv.RequestID, err error) {
	x, err = fieldsOf[extension.WriteRequest](request)
	if err != nil || x == nil {
		return x, id, err
	}
	if n := copy(id.Client[:], x.Client); n != len(x.Client) || n != 0 && n != len(id.Client) || wire.IsHTTPClientID(id.Client) {
		return nil, kv.RequestID{}, errExtension
	}
	id.Seq = x.Sequence
	return x, id, nil
}

// ttlOf returns the TTL of a write request.
func ttlOf(x *extension.WriteRequest) time.Duration {
	if x.GetTtlMs() > uint64(kv.MaxTTL/time.Millisecond) {
		// Cap the TTL, so that it cannot overflow a time.Duration. The result is still above
		// kv.MaxTTL, so the store rejects it.
		return kv.MaxTTL + time.Millisecond
	}
	return time.Duration(x.GetTtlMs()) * time.Millisecond
}
