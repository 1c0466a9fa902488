package memlimit

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/concord-kv/concord/kv"
)

const (
	// paceTime slows down writes under a key prefix that has a quota. At their maximum rate, these writes would need paceTime to fill
	// the free memory. This leaves enough time to free old values and log entries, even if several members accept such writes.
	paceTime = 10 * time.Second
	// paceBurst is how far writes may run ahead of their rate limit. At 4 MB/s, for example, 250 ms allow a burst of 1 MB. Further
	// writes must wait. A write that would wait longer than maxPaceWait is rejected.
	paceBurst, maxPaceWait = 250 * time.Millisecond, 2 * time.Second
)

// paces limits the write rate of each key prefix with a quota. It stores one time per prefix, and each write moves this time forward. A
// write must wait if the time is too far in the future.
type paces struct {
	mu    sync.Mutex
	until map[string]time.Time
}

// Pace limits the write rate of a key prefix with a quota: it delays a write of size bytes, or rejects it if the delay would
// be too long. A quota counts only current values, so a fast writer could otherwise fill the memory with old revisions. The
// callback shrinks reports whether the write reduces the data; such a write is never rejected.
func (m *Monitor) Pace(ctx context.Context, prefix string, size int64, shrinks func() bool) error {
	free := m.free.Load()
	if m.limit == 0 || free < 0 {
		return nil
	}
	// The permitted write rate is the free memory divided by paceTime. Compute how long this write takes at that rate.
	available := max(free, m.limit/fullHistory, size)
	cost := time.Duration(float64(paceTime) * float64(size) / float64(available))
	wait := m.paces.reserve(prefix, cost)
	if wait <= 0 {
		return nil
	}
	if wait > maxPaceWait && !shrinks() {
		message := fmt.Sprintf("the writes to %q are too fast for the free memory; nothing was done, try again later", prefix)
		return &kv.Error{Code: kv.ResourceExhausted, Message: message, Err: kv.ErrOverloaded}
	}
	select {
	case <-time.After(min(wait, maxPaceWait)):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// reserve returns how long a write must wait to obey the rate limit of its key prefix. cost is the write's size divided by the
// permitted rate. If the wait exceeds maxPaceWait, the write does not count towards the limit.
func (p *paces) reserve(prefix string, cost time.Duration) (wait time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if len(p.until) > 2*kv.MaxQuotas { // the map still contains prefixes whose quotas were removed
		maps.DeleteFunc(p.until, func(_ string, t time.Time) bool { return t.Before(now) })
	}
	ahead := max(0, p.until[prefix].Sub(now))
	wait = ahead - paceBurst
	if wait <= maxPaceWait {
		p.until[prefix] = now.Add(ahead + cost)
	}
	return wait
}
