package limits

import (
	"cmp"
	"context"
	"math"
	"sync"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/kv"
)

const (
	// A result needs resultCopies times its size in memory, because the server holds both the
	// copied keys and the encoded response. resultCopiesJSON is the factor for the JSON gateway. It
	// is higher, because the gateway decodes the response and converts it to JSON.
	resultCopies     = 2
	resultCopiesJSON = 10
)

// clientMemory reserves memory for the calls on one client connection. It implements
// [gate.StreamMemory].
type clientMemory struct {
	limits  *Limits
	id      gate.ConnID // 0 if the connection is unknown
	conn    *Account    // nil if the connection is unknown, or was closed before the call
	gateway bool        // the calls come from the JSON gateway
}

func (l *Limits) memoryOf(from gate.Origin) clientMemory {
	return clientMemory{l, from.Conn, l.open.get(from.Conn), from.Interface == gate.Gateway}
}

func (l *Limits) StreamMemory(from gate.Origin) gate.StreamMemory { return l.memoryOf(from) }

func (l *Limits) ReserveResult(ctx context.Context, from gate.Origin, bytes int64, wait bool) (release func(), err error) {
	if l.Results.max == 0 {
		return func() {}, nil
	}
	const next = "read fewer keys per request, for example with a limit, or raise --memory-limit"
	return l.memoryOf(from).reserve(ctx, bytes, wait, next)
}

func (l *Limits) AnnounceResult(from gate.Origin) (isShort bool, end func()) {
	_, leave := l.Results.joinQueue(l.open.get(from.Conn))
	return l.Results.Waiting() > 0, leave
}

func (l *Limits) LargestResult(from gate.Origin) int64 {
	return cmp.Or(l.Results.largest.Load(), l.Results.max, math.MaxInt64) / l.memoryOf(from).copies()
}

func (m clientMemory) copies() int64 {
	if m.gateway {
		return resultCopiesJSON
	}
	return resultCopies
}

func (m clientMemory) ReserveEvents(ctx context.Context, bytes int64) (release func(), err error) {
	if m.limits.Results.max == 0 {
		return func() {}, nil
	}
	return m.reserve(ctx, bytes, true, "watch fewer keys, watch without previous values, or raise --memory-limit")
}

// reserve reserves memory for the result of a read. If the result is too large for the member's
// memory limit, it returns an error with the text "next", which tells the client what to do next.
func (m clientMemory) reserve(ctx context.Context, bytes int64, wait bool, next string) (release func(), err error) {
	p := m.limits.Results
	size := bytes * m.copies()
	if size > cmp.Or(p.largest.Load(), p.max) {
		m.limits.limitReached("results", p.max)
		return nil, kv.WithNextStep(
			kv.Errorf(kv.ResourceExhausted, "the result of %d MiB is too large for the memory limit of this member", bytes>>20), next)
	}
	r := p.TryReserve(m.conn, size)
	switch {
	case r != nil:
	case !wait:
		return nil, kv.ErrOverloaded
	default:
		if r, err = p.Reserve(ctx, m.conn, size); err != nil {
			return nil, err
		}
	}
	// gRPC can drop the responses of a closed connection without releasing their memory.
	// [Account.Release] does that, but only for the reservations that exist at that time.
	if m.id != 0 && m.limits.open.get(m.id) == nil {
		p.Release(r)
		return nil, context.Canceled
	}
	return func() { p.Release(r) }, nil
}

func (m clientMemory) Add(bytes int64) (remove func(), err error) {
	if m.conn == nil {
		return func() {}, nil
	}
	if !m.conn.fits(bytes) {
		return nil, m.limits.shortage(m.conn, kv.ErrTooManyWatches)
	}
	return m.conn.count(bytes), nil
}

// AfterDelivery implements [gate.StreamMemory]. For a call from the JSON gateway, it delays f
// until the gateway has sent the response to the HTTP client.
func (m clientMemory) AfterDelivery(f func()) {
	if !m.gateway || m.conn == nil || !m.conn.afterResponse.add(f) {
		f()
	}
}

// ResponseSentFunc returns a function that releases the memory reserved for responses on the given
// connection. The JSON gateway calls that function after it has sent a response.
func (l *Limits) ResponseSentFunc(id gate.ConnID) func() {
	c := l.open.get(id)
	if c == nil {
		return func() {}
	}
	return func() { c.afterResponse.run(false) }
}

type deferredCalls struct {
	mu    sync.Mutex
	calls []func()
	ended bool
}

// add queues f for the next call of [deferredCalls.run]. It returns false if there will be no next
// call.
func (d *deferredCalls) add(f func()) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.ended {
		d.calls = append(d.calls, f)
	}
	return !d.ended
}

// run calls and removes all functions.
func (d *deferredCalls) run(last bool) {
	d.mu.Lock()
	calls := d.calls
	d.calls, d.ended = nil, d.ended || last
	d.mu.Unlock()
	for _, f := range calls {
		f()
	}
}
