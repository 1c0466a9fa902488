package etcdapi

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/kv"
)

// errReserve ends a read whose result needs more memory than was reserved. The read is then repeated.
var errReserve = errors.New("not enough memory is reserved for the result of the read")

// unreservedBytes is the maximum size of a result that needs no reservation, as in [kv.Range.Reserve].
const unreservedBytes = 16 << 10

// resultMemory reserves memory for the result of one store call; see [kv.Range.Reserve].
type resultMemory struct {
	api *API
	ctx context.Context

	needed, reserved int64
	release          func() // nil if nothing is reserved
}

// reserve implements [kv.Range.Reserve]. It must not wait for memory, because the store cannot
// delete old versions of keys while this method runs. A transaction calls this method again each
// time that its result grows.
func (m *resultMemory) reserve(bytes int64) error {
	m.needed = bytes
	if bytes <= max(m.reserved, unreservedBytes) {
		return nil
	}
	more, err := m.api.opts.CallerLimits.ReserveResult(m.ctx, bytes-m.reserved, false)
	if errors.Is(err, kv.ErrOverloaded) {
		return errReserve
	}
	if err != nil {
		return err
	}
	m.reserved = bytes
	if release := m.release; release != nil {
		m.release = func() { release(); more() }
	} else {
		m.release = more
	}
	return nil
}

// readResult is like retryRead, but returns a gRPC status.
func readResult[R any](m *resultMemory, read func() (R, error)) (R, error) {
	res, err := retryRead(m, read)
	return res, toStatus(err)
}

// retryRead calls the function read. If the call fails because its result needs more memory,
// retryRead waits until it can reserve this memory, and repeats the call. The function read must
// pass m.reserve to the store.
func retryRead[R any](m *resultMemory, read func() (R, error)) (R, error) {
	for {
		res, err := read()
		if err == nil {
			return res, nil
		}
		m.cancel()
		if !errors.Is(err, errReserve) {
			return res, err
		}
		// The next read can return more.
		m.reserved = m.needed + m.needed/64
		if m.release, err = m.api.opts.CallerLimits.ReserveResult(m.ctx, m.reserved, true); err != nil {
			return res, err
		}
	}
}

// cancel releases the memory of a read that failed.
func (m *resultMemory) cancel() {
	if m.release != nil {
		m.release()
	}
	m.release, m.reserved = nil, 0
}

// releaseAfter arranges that the reserved memory is released after gRPC has sent the given
// response. For a chunk of RangeStream, the argument must be the RangeResponse inside the chunk.
func (m *resultMemory) releaseAfter(response any) {
	if m.release != nil {
		m.api.responses.Store(response, m.release)
	}
}

// ReleaseFunc returns the function that releases the memory of response, or nil. The codec of the
// server must call it after response was sent.
func (a *API) ReleaseFunc(response any) func() {
	if part, ok := response.(*pb.RangeStreamResponse); ok {
		response = part.RangeResponse
	}
	if release, ok := a.responses.LoadAndDelete(response); ok {
		return release.(func())
	}
	return nil
}
