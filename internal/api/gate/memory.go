package gate

import (
	"context"
	"errors"

	"github.com/concord-kv/concord/kv"
)

// errReserve ends a read whose result needs more memory than was reserved. The read is then
// repeated.
var errReserve = errors.New("not enough memory is reserved for the result of the read")

// UnreservedBytes is the size up to which a request may return a result without first reserving
// memory for it; see [kv.Range.Reserve].
const UnreservedBytes = 16 << 10

// ResultMemory reserves memory for the result of one store call; see [kv.Range.Reserve].
type ResultMemory struct {
	limits CallerLimits
	ctx    context.Context
	from   Origin

	needed, reserved int64
	release          func() // nil if nothing is reserved
	// onWait, if not nil, is called before each wait for memory, and its result afterwards.
	onWait func() (done func())
}

// ResultMemory returns an empty memory reservation for the result of one store call. If the call
// has to wait for memory, it waits until ctx ends.
func (g *Gate) ResultMemory(ctx context.Context, from Origin) ResultMemory {
	return ResultMemory{limits: g.cfg.CallerLimits, ctx: ctx, from: from}
}

// Reserve reserves memory for a result; see [kv.Range.Reserve]. Call it again with the new total if
// the result grows.
func (m *ResultMemory) Reserve(bytes int64) error {
	m.needed = bytes
	if bytes <= max(m.reserved, UnreservedBytes) {
		return nil
	}
	// Do not wait for free memory. A waiting read would keep the store from deleting old versions
	// of keys.
	more, err := m.limits.ReserveResult(m.ctx, m.from, bytes-m.reserved, false)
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

// Announce counts the call among those that wait for memory, until end is called; see
// [CallerLimits.AnnounceResult].
func (m *ResultMemory) Announce() (isShort bool, end func()) {
	return m.limits.AnnounceResult(m.from)
}

// Grow is like Reserve for a result whose size is not known in advance. total is its size so far.
// A read that must be repeated gets twice as much, so that its attempts cost at most twice its
// work.
func (m *ResultMemory) Grow(total int64) error {
	if total <= max(m.reserved, UnreservedBytes) {
		return nil
	}
	most := m.limits.LargestResult(m.from)
	most = max(total, most-most/readMargin)
	err := m.Reserve(min(total+total/4, most)) // few reservations for a growing result
	m.needed = min(2*total, most)
	return err
}

// Read runs a store read, and reserves memory for its result. The callback performs the read, and
// must pass m.Reserve or m.Grow to the store. If too little memory is free, Read releases all
// memory, waits and repeats the callback. Calls that waited with memory could block each other.
func Read[R any](m *ResultMemory, read func() (R, error)) (R, error) {
	for {
		res, err := read()
		if err == nil {
			return res, nil
		}
		m.Release()
		if !errors.Is(err, errReserve) {
			return res, err
		}
		if err := m.waitForNeeded(); err != nil {
			return res, err
		}
	}
}

// A repeated read reserves 1/readMargin more than it needed, because its result can have grown.
const readMargin = 64

// waitForNeeded waits for the memory that the last attempt has lacked. m must be empty.
func (m *ResultMemory) waitForNeeded() (err error) {
	if m.onWait != nil {
		defer m.onWait()()
	}
	size := m.needed + m.needed/readMargin
	if m.release, err = m.limits.ReserveResult(m.ctx, m.from, size, true); err != nil {
		return err
	}
	m.reserved = size
	return nil
}

// ReleaseFunc returns the function to call when gRPC has sent the result, or nil if nothing is
// reserved. Unlike m, the function does not keep the request's context in memory. Call either the
// returned function or Release, but not both.
func (m *ResultMemory) ReleaseFunc() func() {
	if m.release == nil || m.from.Interface != Gateway {
		return m.release
	}
	release, client := m.release, m.limits.StreamMemory(m.from)
	return func() { client.AfterDelivery(release) }
}

// Release releases the memory.
func (m *ResultMemory) Release() {
	if m.release != nil {
		m.release()
	}
	m.release, m.reserved = nil, 0
}
