package client

import (
	"math/bits"
	"sync"

	"github.com/concord-kv/concord/kv"
)

// resultWindow is the number of request results that the store retains per client ID. The store
// rejects the retry of a request whose result it no longer has.
const resultWindow = 64

// requestIDs generates the IDs by which the store recognizes retried requests. Each consists of a
// client ID and a sequence number.
type requestIDs struct {
	random func() [16]byte

	mu sync.Mutex
	// clients contains the client IDs in use. The store remembers only the last resultWindow
	// requests per client ID, so a new request uses another ID if it would push out one that is
	// still pending.
	clients []*clientIDs
}

// clientIDs tracks the sequence numbers of the pending requests of one client ID.
type clientIDs struct {
	client [16]byte
	// base is the lowest sequence number of a pending request. It equals next if no request is
	// pending.
	base uint64
	// next is the first unused sequence number.
	next uint64
	// inProgress has bit i set while the request with the number base+i is pending.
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

// nextOf allocates a request ID, and returns a function to call when the request has ended. The
// caller holds s.mu, and must ensure that a sequence number is free (l.next-l.base < resultWindow).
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
