package etcdapi

import (
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

const (
	// byteLimit ignores requests that are smaller than smallRequest bytes. The limit on concurrent
	// streams already restricts the number of such requests.
	smallRequest = 64 << 10
	// byteLimit ignores requests of largeRequest bytes or more. The server already delays such
	// requests until memory is available.
	largeRequest = 256 << 10
)

// byteLimit limits the total size of the requests that are in progress. It counts only requests
// that have at least smallRequest bytes and fewer than largeRequest bytes.
type byteLimit struct {
	max  int64
	held atomic.Int64
}

// acquire adds n bytes to the total size of the running requests, or returns etcd's
// error "too many requests". The caller must call release(n) when the request ends.
func (a *byteLimit) acquire(n int) error {
	if n < smallRequest || n >= largeRequest {
		return nil
	}
	if a.held.Add(int64(n)) > a.max {
		a.held.Add(-int64(n))
		return rpctypes.ErrGRPCRequestTooManyRequests
	}
	return nil
}

// InFlightBytes returns the total size of running requests whose size is between 64 and 256 KiB.
func (a *API) InFlightBytes() int64 { return a.inFlight.held.Load() }

func (a *byteLimit) release(n int) {
	if n >= smallRequest && n < largeRequest {
		a.held.Add(-int64(n))
	}
}
