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
	// holdsOther is true if the request also holds memory that Release does not free. The request
	// must then not wait for more memory, because that could deadlock.
	holdsOther bool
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

// Read runs a store read, and reserves memory for its result. The callback performs the read, and
// must pass m.Reserve to the store. If too little memory is free, Read waits and then repeats the
// callback.
//
// If the request already holds other memory, waiting could deadlock. Read then returns
// [kv.ErrOverloaded].
func Read[R any](m *ResultMemory, read func() (R, error)) (R, error) {
	for {
		res, err := read()
		if err == nil {
			return res, nil
		}
		// For a request from the JSON gateway, Release frees no memory until the response is sent.
		// Set holdsOther, so that the request does not wait for more memory while it holds some,
		// which could deadlock.
		if m.release != nil && m.from.Interface == Gateway {
			m.holdsOther = true
		}
		m.Release()
		if !errors.Is(err, errReserve) {
			return res, err
		}
		// Reserve a little more memory than needed, because the result can be larger when the loop
		// repeats the read.
		size := m.needed + m.needed/64
		if m.release, err = m.limits.ReserveResult(m.ctx, m.from, size, !m.holdsOther); err != nil {
			return res, err
		}
		m.reserved = size
	}
}

// ReleaseFunc returns a function that releases the reserved memory, or nil if nothing is reserved.
// Unlike m, the function does not keep the request's context in memory. Call either the returned
// function or Release, but not both.
func (m *ResultMemory) ReleaseFunc() func() { return m.release }

// Release releases the memory.
func (m *ResultMemory) Release() {
	if m.release != nil {
		m.release()
	}
	m.release, m.reserved = nil, 0
}

// Grow reserves memory for a result whose size is not known in advance. total is its size so far.
// If there is not enough memory, Grow returns an error. It does not wait: two calls that both wait
// for more memory, and hold some already, could block each other forever.
func (m *ResultMemory) Grow(total int64) error {
	if total <= max(m.reserved, UnreservedBytes) {
		return nil
	}
	more := max(total-m.reserved, m.reserved) // at least twice as much as before
	release, err := m.limits.ReserveResult(m.ctx, m.from, more, false)
	if err != nil {
		return err
	}
	if earlier := m.release; earlier != nil {
		latest := release
		release = func() { latest(); earlier() }
	}
	m.release, m.reserved = release, m.reserved+more
	return nil
}
