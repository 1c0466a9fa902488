package member

import (
	"sync"
	"sync/atomic"

	"github.com/concord-kv/concord/kv"
)

// service records whether the member serves requests. A stopped or quarantined member rejects them.
type service struct {
	quarantined atomic.Bool
	// stopped is closed when the member stops serving. A new channel replaces it when the member
	// resumes.
	stopped atomic.Pointer[chan struct{}]
	mu      sync.Mutex

	quarantine quarantine
}

func (s *service) resume() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopped.Store(new(make(chan struct{})))
	s.quarantined.Store(false)
}

func (s *service) stop(quarantine bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.quarantined.Store(quarantine)
	select {
	case <-*s.stopped.Load():
	default:
		close(*s.stopped.Load())
	}
}

// stopServing ends all reads and watches. If quarantine is true, the member stops because its data
// may be wrong, and can resume later. Otherwise the stop is permanent.
func (n *Node) stopServing(quarantine bool) {
	n.service.stop(quarantine)
	if n.watches != nil {
		n.watches.Wake()
	}
}

// Stopped returns a channel that is closed when the member no longer serves requests.
func (h watchHost) Stopped() <-chan struct{} { return *h.node.service.stopped.Load() }

// StopReason returns why the member does not serve requests.
func (h watchHost) StopReason() error { return h.node.stopReason() }

func (n *Node) stopReason() error {
	select {
	case <-n.done:
		return kv.ErrClosed
	default:
	}
	if !n.isKnownToDiffer() {
		return errNotCompared
	}
	return kv.ErrQuarantined
}

func (n *Node) checkServing() error {
	select {
	case <-*n.service.stopped.Load():
		return n.stopReason()
	default:
		return nil
	}
}
