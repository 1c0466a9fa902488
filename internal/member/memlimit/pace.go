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
	// A key prefix with a quota may be written at a rate of (free memory / paceTime). This leaves time to free old values before the
	// memory fills up, even if several members accept writes.
	paceTime = 10 * time.Second
	// paceBurst sets the burst size of the write rate limit: burst = rate * paceBurst, such as 1 MB at 4 MB/s. Writes beyond the burst
	// must wait. A write that would wait longer than maxPaceWait is rejected.
	paceBurst, maxPaceWait = 250 * time.Millisecond, 2 * time.Second
)

// paces limits the write rate of each key prefix that has a quota.
type paces struct {
	mu sync.Mutex
	// For each prefix, this is when the accepted writes would be finished at the allowed rate. New writes wait if that is too far in
	// the future.
	until map[string]time.Time
}

// Pace delays a write of the given size in bytes to a key prefix that has a quota. Quotas do not count old revisions, so a fast writer
// could otherwise fill the memory with them.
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
	// Reject a write that would wait too long, unless it frees space.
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
