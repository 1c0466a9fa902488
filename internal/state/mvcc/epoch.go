package mvcc

import (
	"math/bits"
	"runtime"
	"sync/atomic"
	"unsafe"
)

// epochs determines when no reader can access removed data any more. It implements
// epoch-based reclamation. Source: Fraser, "Practical lock-freedom", Cambridge TR-579,
// 2004, section 5.2.3.
//
// A reader increments the counter of the current epoch and then checks that the epoch
// has not changed; otherwise it starts again. The counter has several stripes, and the
// reader selects one by its stack address. The writer advances from epoch e to e+1 only
// when no reader of e-1 is left. Therefore:
//
//   - Readers of epoch e see all changes made before e began.
//   - Data that was removed during epoch e can be reused from epoch e+2 on.
//   - Three counters are sufficient.
//
// All accesses are atomic and therefore sequentially consistent: either the writer sees
// the counter of the reader, or the reader sees the new epoch.
type epochs struct {
	current atomic.Uint64
	stripes []stripe
}

type stripe struct {
	readers [3]atomic.Int64
	_       [40]byte // pads the stripe to a cache line
}

// closedEpoch is the value of current after Close.
const closedEpoch = ^uint64(0)

// pin is a reader's handle that keeps the memory it reads from being reused. It identifies a
// counter in [epochs]:
//   - bits 0-1: the epoch modulo 3
//   - other bits: the index in epochs.stripes
type pin uint32

func newEpochs() *epochs {
	n := 4 << bits.Len(uint(runtime.GOMAXPROCS(0)-1))
	e := &epochs{stripes: make([]stripe, min(n, 256))}
	e.current.Store(3)
	return e
}

// pin registers a reader in the current epoch, so that the memory that it reads is not freed; see
// the type epochs. ok is false after Close.
func (e *epochs) pin() (p pin, ok bool) {
	var here byte
	// Spread concurrent readers over several sets of counters (stripes), by hashing a stack
	// address. Goroutine stacks are at least 2 KiB apart, so two goroutines usually get different
	// stripes.
	h := uintptr(unsafe.Pointer(&here)) >> 11
	s := uint32(h*0x9E3779B1>>8) & uint32(len(e.stripes)-1)
	for {
		now := e.current.Load()
		if now == closedEpoch {
			return 0, false
		}
		slot := uint32(now % 3)
		e.stripes[s].readers[slot].Add(1)
		if e.current.Load() == now {
			return pin(s<<2 | slot), true
		}
		e.stripes[s].readers[slot].Add(-1)
	}
}

func (e *epochs) unpin(p pin) { e.stripes[p>>2].readers[p&3].Add(-1) }

// advance starts the next epoch of memory reclamation (see the type epochs), unless a reader from
// the previous epoch is still active. It reports whether it has done so.
func (e *epochs) advance() bool {
	now := e.current.Load()
	if e.count((now-1)%3) != 0 {
		return false
	}
	e.current.Store(now + 1)
	return true
}

func (e *epochs) count(slot uint64) (n int64) {
	for i := range e.stripes {
		n += e.stripes[i].readers[slot].Load()
	}
	return n
}

// idle reports whether there are no readers.
func (e *epochs) idle() bool { return e.count(0)+e.count(1)+e.count(2) == 0 }
