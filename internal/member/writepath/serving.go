package writepath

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
func (p *Path) stopServing(quarantine bool) {
	p.service.stop(quarantine)
	p.host.OnStop()
}

// Stop ends all reads and watches for good. Call it after Host.Done was closed.
func (p *Path) Stop() { p.stopServing(false) }

// Stopped returns a channel that is closed when the member no longer serves requests.
func (p *Path) Stopped() <-chan struct{} { return *p.service.stopped.Load() }

// Quarantined reports whether the member rejects requests because its data may be wrong.
func (p *Path) Quarantined() bool { return p.service.quarantined.Load() }

// StopReason returns why the member does not serve requests.
func (p *Path) StopReason() error {
	select {
	case <-p.host.Done:
		return kv.ErrClosed
	default:
	}
	if !p.isKnownToDiffer() {
		return ErrNotCompared
	}
	return kv.ErrQuarantined
}

// CheckServing returns an error if the member has ended or is quarantined.
func (p *Path) CheckServing() error {
	select {
	case <-p.Stopped():
		return p.StopReason()
	default:
		return nil
	}
}
