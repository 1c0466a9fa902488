package gate

import (
	"context"
	"sync"
	"time"

	"github.com/concord-kv/concord/kv"
)

// RequireLeader calls cancel([kv.ErrNoLeader]) if this member cannot follow a leader for the
// duration [Config.NoLeader]. The callback must not block. Call done() to stop monitoring.
func (g *Gate) RequireLeader(cancel context.CancelCauseFunc) (done func()) {
	return g.leader.watch(cancel)
}

// ErrBlocked means that this member cannot follow the leader, because it lacks memory, cannot
// write its Raft log, or receives no entries. It wraps [kv.ErrNoLeader], so that clients try
// another member.
var ErrBlocked = &kv.Error{
	Code: kv.Unavailable, Err: kv.ErrNoLeader,
	Message: "this member cannot follow the leader, because its memory or its disk is full, its disk is stalled, " +
		"or it is far behind; use another member",
}

// RequireProgress calls cancel([ErrBlocked]) if [kv.Status.Blocked] is true for the duration
// [Config.NoLeader]. This keeps a client from waiting on a stuck member. See also
// [Gate.RequireLeader].
func (g *Gate) RequireProgress(cancel context.CancelCauseFunc) (done func()) {
	return g.progress.watch(cancel)
}

// monitor ends client streams when a condition, such as "the member has a leader", stays false for
// longer than a grace period. It tests the condition periodically.
type monitor struct {
	holds           func() bool
	cause           error
	grace, interval time.Duration

	mu      sync.Mutex
	streams map[*context.CancelCauseFunc]struct{}
	timer   *time.Timer // runs only while streams are open
	heldAt  time.Time   // the last time at which holds returned true, or the start of the timer
}

// watch registers the cancel function of a stream, so that the monitor can end the stream. The
// caller must call done when the stream ends.
func (m *monitor) watch(cancel context.CancelCauseFunc) (done func()) {
	key := &cancel
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.timer == nil {
		m.streams = map[*context.CancelCauseFunc]struct{}{}
		m.timer = time.AfterFunc(m.interval, m.check)
	}
	if len(m.streams) == 0 {
		m.heldAt = time.Now()
		m.timer.Reset(m.interval)
	}
	m.streams[key] = struct{}{}
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.streams, key)
		if len(m.streams) == 0 {
			m.timer.Stop()
		}
	}
}

func (m *monitor) check() {
	holds := m.holds()
	m.mu.Lock()
	defer m.mu.Unlock()
	if holds {
		m.heldAt = time.Now()
	} else if time.Since(m.heldAt) >= m.grace {
		for cancel := range m.streams {
			(*cancel)(m.cause)
		}
		clear(m.streams)
	}
	if len(m.streams) > 0 {
		m.timer.Reset(m.interval)
	}
}
