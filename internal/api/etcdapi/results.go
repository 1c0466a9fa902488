package etcdapi

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/internal/api/gate"
)

// resultMemory returns an empty memory reservation for the result of a gRPC call. ctx is the
// context of the call.
func (a *API) resultMemory(ctx context.Context) gate.ResultMemory {
	return a.gate.ResultMemory(ctx, OriginOf(ctx))
}

// readResult is like [gate.Read], but returns a gRPC status.
func readResult[R any](m *gate.ResultMemory, read func() (R, error)) (R, error) {
	res, err := gate.Read(m, read)
	return res, toStatus(err)
}

// releaseAfter releases the memory reservation m later, once gRPC has sent the given response. For
// RangeStream, pass the inner RangeResponse, not the stream message that contains it.
func (a *API) releaseAfter(m *gate.ResultMemory, response any) {
	if release := m.ReleaseFunc(); release != nil {
		a.responses.Store(response, release)
	}
}

// ReleaseFunc returns the function that releases the memory reserved for response, or nil. The
// server's gRPC codec must call the returned function after response was sent.
func (a *API) ReleaseFunc(response any) func() {
	if part, ok := response.(*pb.RangeStreamResponse); ok {
		response = part.RangeResponse
	}
	if release, ok := a.responses.LoadAndDelete(response); ok {
		return release.(func())
	}
	return nil
}
