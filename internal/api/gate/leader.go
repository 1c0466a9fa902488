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

// ErrBlocked wraps [kv.ErrNoLeader], so that clients try another member.
var ErrBlocked = &kv.Error{
	Code: kv.Unavailable, Err: kv.ErrNoLeader,
	Message: "this member cannot follow the leader, because its memory or its disk is full, or its disk is stalled; use another member",
}

// RequireProgress calls cancel with [ErrBlocked] if the member is [kv.Status.Blocked] for the time [Config.NoLeader]. Its
// clients would otherwise wait for changes that the other members have long applied. See also RequireLeader.
func (g *Gate) RequireProgress(cancel context.CancelCauseFunc) (done func()) {
	return g.progress.watch(cancel)
}

// monitor ends streams with the error cause when the function holds has returned false for the duration grace. Its
// goroutine runs only while such streams are open.
type monitor struct {
	holds           func() bool
	cause           error
	grace, interval time.Duration

	mu      sync.Mutex
	streams map[*context.CancelCauseFunc]struct{}
	running bool
}

// watch registers a stream. The caller must call done when the stream ends.
func (m *monitor) watch(cancel context.CancelCauseFunc) (done func()) {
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

func (m *monitor) run() {
	tick := time.NewTicker(m.interval)
	defer tick.Stop()
	seen := time.Now()
	for now := range tick.C {
		holds := m.holds()
		if holds {
			seen = now
		}
		m.mu.Lock()
		if !holds && now.Sub(seen) >= m.grace {
			for cancel := range m.streams {
				(*cancel)(m.cause)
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
