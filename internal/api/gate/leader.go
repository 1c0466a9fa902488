package gate

import (
	"context"
	"sync"
	"time"

	"github.com/concord-kv/concord/kv"
)

// RequireLeader calls cancel with [kv.ErrNoLeader] if the member has no leader, or is [kv.Status.Blocked], for the time
// [Config.NoLeader]. The caller must call done when its stream ends. cancel must not block.
func (g *Gate) RequireLeader(cancel context.CancelCauseFunc) (done func()) {
	return g.leader.watch(cancel)
}

// leaderMonitor ends the streams that require a leader when the cluster has had no leader for the
// duration grace. Its goroutine runs only while such streams are open.
type leaderMonitor struct {
	hasLeader func() bool
	grace     time.Duration

	mu      sync.Mutex
	streams map[*context.CancelCauseFunc]struct{}
	running bool
}

// watch registers a stream that requires a leader. The monitor calls cancel when the
// cluster has had no leader for the duration m.grace. The caller must call done when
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
				(*cancel)(kv.ErrNoLeader)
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
