package client

import (
	"sync"
	"sync/atomic"
	"time"
)

// These times are multiples of [Config.Stall].
const (
	// overloadStalls is the time for which handshakes must be late. A proxy that has not yet
	// noticed the failure of one member makes them late for a shorter time.
	overloadStalls = 10
	// pauseStalls is the time between two repeated handshakes during an overload.
	pauseStalls = 20
	// quietStalls is the time without a handshake after which the client forgets an overload. The
	// endpoint whose turn it is may no longer ask.
	quietStalls = 30
)

// redials spaces repeated handshakes during an overload, which begins when handshakes have been
// late for some time without progress. A handshake is late if it times out although TCP has
// connected, and progress is a finished handshake or any response. One handshake per token can
// be the load that keeps a cluster from finishing any.
type redials struct {
	stall      time.Duration
	began      time.Time
	progressAt atomic.Int64 // since began

	mu                  sync.Mutex
	firstLate, lastLate time.Time // zero if no handshake is late
	lastRedial          time.Time
	turns               map[*endpoint]time.Time // the last redial of each endpoint that has asked
}

func newRedials(stall time.Duration) *redials {
	return &redials{stall: stall, began: time.Now(), turns: map[*endpoint]time.Time{}}
}

func (r *redials) recordProgress() { r.progressAt.Store(int64(time.Since(r.began))) }

func (r *redials) hasProgressAfter(t time.Time) bool {
	return time.Duration(r.progressAt.Load()) > t.Sub(r.began)
}

func (r *redials) recordLateHandshake(began time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.hasProgressAfter(began) {
		return
	}
	r.forgetOld()
	r.lastLate = time.Now()
	if r.firstLate.IsZero() {
		r.firstLate = r.lastLate
	}
}

// permit reports whether the handshake with e may be repeated now. It calls pay only if it is the
// turn of e. Without turns, a member that keeps failing could hide one that works. The turn of a
// connection that can serve renewals is free, because copies and probes can take each token.
func (r *redials) permit(e *endpoint, servesRenewals bool, pay func() bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forgetOld()
	isOverloaded := r.lastLate.Sub(r.firstLate) >= overloadStalls*r.stall
	if isOverloaded && !r.askForTurn(e) {
		return false
	}
	if isFree := isOverloaded && servesRenewals; !isFree && !pay() {
		return false
	}
	r.lastRedial = time.Now()
	if isOverloaded {
		r.turns[e] = r.lastRedial
	}
	return true
}

// isTakingTurns reports whether an overload was under way at the last call of permit.
func (r *redials) isTakingTurns() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.turns) > 0
}

func (r *redials) askForTurn(e *endpoint) bool {
	if _, hasAsked := r.turns[e]; !hasAsked {
		r.turns[e] = time.Time{}
	}
	return r.isDue() && !r.isBehindOther(e)
}

// awaitsOther reports whether the next handshake is due at an endpoint other than e.
func (r *redials) awaitsOther(e *endpoint) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forgetOld()
	return r.isDue() && r.isBehindOther(e)
}

func (r *redials) isDue() bool { return time.Since(r.lastRedial) >= pauseStalls*r.stall }

func (r *redials) isBehindOther(e *endpoint) bool {
	for _, other := range r.turns {
		if other.Before(r.turns[e]) {
			return true
		}
	}
	return false
}

func (r *redials) forgetOld() {
	isQuiet := min(time.Since(r.lastLate), time.Since(r.lastRedial)) >= quietStalls*r.stall
	if isQuiet || r.hasProgressAfter(r.lastLate) {
		r.firstLate, r.lastLate = time.Time{}, time.Time{}
		clear(r.turns)
	}
}
