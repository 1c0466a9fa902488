package client

import (
	"math/bits"
	"sync"

	"github.com/concord-kv/concord/kv"
)

// resultWindow is the number of results that a store retains per client ID. It rejects a retry
// whose result it no longer has.
const resultWindow = 64

// requestIDs generates request IDs: a client ID and a sequence number. The store detects retries
// only for the last resultWindow numbers of a client ID. requestIDs switches to another client ID
// before a pending request would leave this window.
type requestIDs struct {
	random func() [16]byte

	mu      sync.Mutex
	clients []*clientIDs
}

// clientIDs tracks the sequence numbers of the pending requests of one client ID.
type clientIDs struct {
	client [16]byte
	// base is the lowest pending sequence number (or next, if no request is pending); next is the
	// first unused number. Bit i of inProgress is set while request base+i is pending.
	base, next uint64
	inProgress uint64
}

// next returns the ID for a new request. The caller must call done when the request has ended.
func (s *requestIDs) next() (id kv.RequestID, done func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.clients {
		if l.next-l.base < resultWindow {
			return s.nextOf(l)
		}
	}
	l := &clientIDs{client: s.random(), base: 1, next: 1}
	s.clients = append(s.clients, l)
	return s.nextOf(l)
}

// nextOf allocates the next request ID of l. It requires s.mu and l.next-l.base < resultWindow.
func (s *requestIDs) nextOf(l *clientIDs) (kv.RequestID, func()) {
	seq := l.next
	l.next++
	l.inProgress |= 1 << (seq - l.base)
	return kv.RequestID{Client: l.client, Seq: seq}, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		l.inProgress &^= 1 << (seq - l.base)
		free := uint64(bits.TrailingZeros64(l.inProgress)) // 64 if no request is in progress
		free = min(free, l.next-l.base)
		l.base += free
		l.inProgress >>= free
	}
}
