package limits

import (
	"sync/atomic"
	"time"
)

// While calls wait for the memory of a pool, the server closes connections that keep this memory
// without using it. The speed of one connection proves nothing, because many clients can share a
// link. The server therefore judges the throughput of the whole pool.
const (
	// The throughput of a pool is low if it has not moved minProgress bytes within stallGrace. The
	// server then closes the slowest connection, once per stallGrace.
	stallGrace  = 2 * time.Second
	minProgress = 512 << 10
	// stoppedGrace is how long a connection may move nothing while the throughput is low.
	stoppedGrace = 5 * time.Second
	// At any throughput, a connection must move minStep bytes within maxPause. This exceeds the
	// traffic of keep-alive pings, and the pauses of TCP on a congested link.
	maxPause = time.Minute
	minStep  = 16 << 10
)

// throughput measures the transfers of one pool.
type throughput struct {
	// completed is the size of the reservations that have ended by themselves since the last check.
	completed atomic.Int64

	// Owned by the caller of Pool.slowConns.
	began     time.Time // of the current interval
	moved     int64     // bytes in the current interval
	transfers map[*Account]*transfer
}

// holding sums up the reservations of one connection in one pool.
type holding struct {
	size, added int64 // of all reservations, and of those that are new since the last check
	oldest      time.Time
	uploading   bool
}

// transfer is the progress of a connection that holds memory of a pool.
type transfer struct {
	uploaded, traffic int64 // the counters of the connection at the last check
	// credit is how much more traffic counts as progress. Without this limit, small calls would
	// hide a result on the same connection that the client never reads.
	credit int64
	moved  int64 // bytes in the current interval
	// waitingSince is when the member began to wait for the client. It is zero while the member
	// itself works on the calls.
	waitingSince time.Time
	movedAt      time.Time
	// step is the progress since stepBegan. It restarts at minStep bytes.
	step      int64
	stepBegan time.Time
}

// slowConns returns the connections to close, so that waiting calls receive memory. It can name one
// twice. One goroutine must call it several times per p.StallGrace.
func (p *Pool) slowConns(now time.Time) (slow []*Account) {
	t := &p.throughput
	t.measure(p.holdings(), now)
	if t.moved >= minProgress {
		t.restart(now)
	}
	if now.Sub(t.began) < p.StallGrace {
		return p.stuck(now)
	}
	slow = append(p.stuck(now), p.stopped(now)...)
	if len(slow) == 0 {
		slow = p.slowest(now)
	}
	if len(slow) > 0 {
		t.restart(now)
	}
	return slow
}

// delaysOthers reports whether a call of another connection than c waits for memory, or behind a
// call that does.
func (p *Pool) delaysOthers(c *Account) bool {
	if p.Waiting() == 0 {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.waiters) > 1 || len(p.waiters) == 1 && p.waiters[c] == 0
}

// holdings returns the reservations by connection, and marks them as seen.
func (p *Pool) holdings() map[*Account]holding {
	all := map[*Account]holding{}
	for _, r := range p.list() {
		if r.conn == nil {
			continue
		}
		h := all[r.conn]
		h.size += r.size
		if !r.seen {
			r.seen = true
			h.added += r.size
		}
		if h.oldest.IsZero() || r.since.Before(h.oldest) {
			h.oldest = r.since
		}
		h.uploading = h.uploading || r.uploading.Load()
		all[r.conn] = h
	}
	return all
}

func (t *throughput) measure(holdings map[*Account]holding, now time.Time) {
	t.moved += t.completed.Swap(0)
	current := make(map[*Account]*transfer, len(holdings))
	for c, h := range holdings {
		tr := t.transfers[c]
		if tr == nil {
			tr = &transfer{uploaded: c.largeBytes.Load(), traffic: c.traffic()}
		}
		t.moved += tr.update(c, h, now)
		current[c] = tr
	}
	t.transfers = current
}

// update returns the progress since the last check, in bytes.
func (tr *transfer) update(c *Account, h holding, now time.Time) (moved int64) {
	uploaded, traffic := c.largeBytes.Load(), c.traffic()
	tr.credit = min(tr.credit+h.added, h.size)
	credited := min(max(traffic-tr.traffic, 0), tr.credit)
	tr.credit -= credited
	moved = max(uploaded-tr.uploaded, credited) // the traffic can include the upload
	tr.uploaded, tr.traffic = uploaded, traffic
	tr.moved += moved

	// No call needs its memory for maxPause without a transfer, so such a call waits for another
	// client.
	waitsForClient := h.uploading || c.isSending() || now.Sub(h.oldest) > maxPause
	if !waitsForClient {
		tr.waitingSince = time.Time{}
	} else if tr.waitingSince.IsZero() {
		tr.waitingSince, tr.movedAt = now, now
	}
	tr.step += moved
	if tr.step >= minStep {
		tr.step, tr.stepBegan = 0, now
	}
	if moved > 0 {
		tr.movedAt = now
	}
	return moved
}

func (t *throughput) restart(now time.Time) {
	t.began, t.moved = now, 0
	for _, tr := range t.transfers {
		tr.moved = 0
	}
}

func (tr *transfer) hasWaited(d time.Duration, now time.Time) bool {
	return !tr.waitingSince.IsZero() && now.Sub(tr.waitingSince) >= d
}

// stuck returns the connections that have moved less than minStep bytes in maxPause. Waiting calls
// of the same connection count too, because a proxy can carry many clients on it.
func (p *Pool) stuck(now time.Time) (stuck []*Account) {
	for c, tr := range p.throughput.transfers {
		if tr.hasWaited(maxPause, now) && now.Sub(tr.stepBegan) >= maxPause && p.Waiting() > 0 {
			stuck = append(stuck, c)
		}
	}
	return stuck
}

// stopped returns the connections whose clients have moved nothing for stoppedGrace.
func (p *Pool) stopped(now time.Time) (stopped []*Account) {
	for c, tr := range p.throughput.transfers {
		if tr.hasWaited(stoppedGrace, now) && now.Sub(tr.movedAt) >= stoppedGrace && p.delaysOthers(c) {
			stopped = append(stopped, c)
		}
	}
	return stopped
}

// slowest returns the slowest connection for which the member has waited a whole interval, if any.
func (p *Pool) slowest(now time.Time) (slowest []*Account) {
	var least int64
	for c, tr := range p.throughput.transfers {
		isSlower := slowest == nil || tr.moved < least
		if isSlower && tr.hasWaited(p.StallGrace, now) && p.delaysOthers(c) {
			slowest, least = []*Account{c}, tr.moved
		}
	}
	return slowest
}
