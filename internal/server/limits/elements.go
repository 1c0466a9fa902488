package limits

import (
	"context"
	"errors"
	"math"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/sys/workqueue"
	"github.com/concord-kv/concord/kv"
)

// An element of a JSON list has as few as 2 bytes, but needs up to elementBytes once it is decoded
// and executed. The decoders therefore reserve memory by the number of elements.
const (
	elementBytes = 768
	// A request with at most fewElements elements needs no reservation.
	fewElements = 256
	// The same holds for a gRPC transaction with at most fewOps comparisons and operations. One
	// connection can carry thousands of them.
	fewOps = 16
	// elementMemory is the size of the pool for elements, in bytes. A larger request runs alone.
	elementMemory = 32 << 20
)

// MaxElements returns how many elements a JSON request may have under the member's memory limit.
func (l *Limits) MaxElements() int {
	if l.Results.max == 0 {
		return math.MaxInt
	}
	return int(l.Results.max / elementBytes)
}

// ReserveElements waits until there is memory for n elements of the HTTP request with the context
// ctx. The message must have been read, because a later wait for its memory could deadlock.
func (l *Limits) ReserveElements(ctx context.Context, n int) (release func(), err error) {
	if n <= fewElements {
		return func() {}, nil
	}
	r, err := l.elements.Reserve(ctx, l.open.get(gate.ConnOfRequest(ctx)), int64(n)*elementBytes)
	if err != nil {
		return nil, err
	}
	return func() { l.elements.Release(r) }, nil
}

// opsMemory returns the reservation of a gRPC transaction with n comparisons and operations.
func opsMemory(n int) int64 {
	if n <= fewOps {
		return 0
	}
	return int64(n) * elementBytes
}

// ReserveOps waits until there is memory to decode and execute a gRPC transaction with n
// comparisons and operations. It refuses a call that would miss its deadline.
func (l *Limits) ReserveOps(ctx context.Context, n int) (release func(), err error) {
	size := opsMemory(n)
	if size == 0 {
		return func() {}, nil
	}
	from := l.open.get(etcdapi.OriginOf(ctx).Conn)
	// The reservation ends before the response is sent, so it has no holder.
	r, err := l.elements.reserve(ctx, from, nil, size, (*workqueue.Queue).Enter)
	if errors.Is(err, context.Canceled) { // the client has left, which is no overload
		return nil, etcdapi.StatusOf(err)
	}
	if err != nil { // also after the deadline, nothing was done
		return nil, etcdapi.StatusOf(kv.ErrOverloaded)
	}
	return func() { l.elements.Release(r) }, nil
}
