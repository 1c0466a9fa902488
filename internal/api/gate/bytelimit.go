package gate

import (
	"sync/atomic"

	"github.com/concord-kv/concord/kv"
)

const (
	// SmallRequest is the size in bytes below which a request does not count towards a [byteLimit].
	// The server counts such requests as memory of its clients.
	SmallRequest = 64 << 10
	// A [byteLimit] ignores requests of largeRequest bytes or more. The server limits them
	// separately: they wait until memory is available.
	largeRequest = 256 << 10
)

// byteLimit limits the total size of the medium-sized requests in progress. These are the requests
// with a size in the range [SmallRequest, largeRequest).
type byteLimit struct {
	max  int64
	held atomic.Int64
}

// BeginWrite admits a write request of n bytes. It returns [kv.ErrOverloaded] if the requests in
// progress would then exceed their [byteLimit]. After a success, the caller must call EndWrite(n)
// when the request ends.
func (g *Gate) BeginWrite(n int) error {
	if n < SmallRequest || n >= largeRequest {
		return nil
	}
	if g.inFlight.held.Add(int64(n)) > g.inFlight.max {
		g.inFlight.held.Add(-int64(n))
		return kv.ErrOverloaded
	}
	return nil
}

// EndWrite ends a request that BeginWrite has accepted.
func (g *Gate) EndWrite(n int) {
	if n >= SmallRequest && n < largeRequest {
		g.inFlight.held.Add(-int64(n))
	}
}

// InFlightBytes returns the total size of running requests whose size is between 64 and 256 KiB.
func (g *Gate) InFlightBytes() int64 { return g.inFlight.held.Load() }
