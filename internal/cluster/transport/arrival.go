package transport

import (
	"sync/atomic"
	"time"
)

// slowArrivalDivisor divides Config.PeerTimeout to get the time after which an [arrival] is slow.
// For a member, that is a quarter of the election timeout.
const slowArrivalDivisor = 12

// arrival measures for how long the reader of a connection has an incomplete frame without a
// break. Parts alone do not show a slow link: on a fast one, a frame also needs several reads if it
// is larger than a TLS record or than the rest of the read buffer.
//
// The times are those of Transport.now, and 0 means never. One goroutine writes them.
type arrival struct {
	began    atomic.Int64 // the first part since the last break
	lastPart atomic.Int64
	lastSlow atomic.Int64 // the last part of the last arrival that was slow
}

// partReceived is called before the reader waits for the rest of a frame.
func (a *arrival) partReceived(now time.Duration) {
	a.lastPart.Store(int64(now))
	a.began.CompareAndSwap(0, int64(now))
}

// end is called when the reader has no incomplete frame.
func (a *arrival) end(now, slow time.Duration) {
	began := a.began.Load()
	if began == 0 {
		return
	}
	if now-time.Duration(began) >= slow {
		a.lastSlow.Store(a.lastPart.Load())
	}
	a.began.Store(0)
}

// isUnfinished reports whether a slow arrival has not ended, however old its last part is.
func (a *arrival) isUnfinished(now, slow time.Duration) bool {
	began := a.began.Load()
	return began != 0 && now-time.Duration(began) >= slow
}

// isSlow reports whether a part of a slow arrival is younger than memory.
func (a *arrival) isSlow(now, slow, memory time.Duration) bool {
	last := a.lastSlow.Load()
	if a.isUnfinished(now, slow) {
		last = a.lastPart.Load()
	}
	return last != 0 && now-time.Duration(last) < memory
}
