package etcdapi

import (
	"context"
	"sync"
	"time"
)

// leaderMonitor ends the streams that require a leader when the cluster has had no leader for the
// duration in the field grace. Its goroutine runs only while such streams are open.
type leaderMonitor struct {
	hasLeader func() bool
	grace     time.Duration

	mu      sync.Mutex
	streams map[*context.CancelCauseFunc]struct{}
	running bool
}

// watch registers a stream that requires a leader. The monitor calls the function cancel when the
// cluster has had no leader for the duration m.grace. The caller must call the function done when
// the stream ends.
func (m *leaderMonitor) watch(cancel context.CancelCauseFunc) (done func()) {
	key := &cancel
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.streams == nil {
		m.streams = map[*context.CancelCauseFunc]struct{}{}
	}
	m.streams[key] = struct{}{}
	if !m.running {
		m.running = true
		go m.run()
	}
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.streams, key)
	}
}

func (m *leaderMonitor) run() {
	tick := time.NewTicker(m.grace / 10)
	defer tick.Stop()
	seen := time.Now()
	for now := range tick.C {
		if m.hasLeader() {
			seen = now
		}
		m.mu.Lock()
		if now.Sub(seen) >= m.grace {
			for cancel := range m.streams {
				(*cancel)(errNoLeader)
			}
			clear(m.streams)
		}
		if len(m.streams) == 0 {
			m.running = false
			m.mu.Unlock()
			return
		}
		m.mu.Unlock()
	}
}
