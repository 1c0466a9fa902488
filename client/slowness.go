package client

import (
	"sync/atomic"
	"time"
)

// maxDoublings makes the limit of a handshake 8 s by default, which is below the default TTL.
const maxDoublings = 2

// slowness extends the time limits after which a client discards a connection.
//
// One silent member and an overloaded cluster look alike at first. But only an overloaded cluster
// is slow at the next attempt too, and each discarded connection then adds another TLS handshake to
// its load. With fixed limits, thousands of clients would keep it overloaded.
//
// All endpoints of a client share one slowness.
type slowness struct {
	stall    time.Duration // [Config.Stall]
	timeouts atomic.Int32  // since the last quick response
}

// extend returns the current value of a configured time limit. The first timeout changes nothing,
// because a load balancer can send the next connection to the same silent member.
func (s *slowness) extend(limit time.Duration) time.Duration {
	return limit << max(0, s.timeouts.Load()-1)
}

// limitExpired counts a timeout.
func (s *slowness) limitExpired() {
	if n := s.timeouts.Load(); n <= maxDoublings {
		s.timeouts.CompareAndSwap(n, n+1)
	}
}

// responded restores the configured limits if a member has responded quickly to a request.
func (s *slowness) responded(sent time.Time) {
	if s.timeouts.Load() != 0 && time.Since(sent) < s.stall {
		s.timeouts.Store(0)
	}
}
