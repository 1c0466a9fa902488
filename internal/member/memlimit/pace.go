package memlimit

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/kv"
)

const (
	// paceTime sets the write rate limit of a key prefix that has a quota: rate = free memory /
	// paceTime. This leaves time to compact old revisions before they fill the memory, even if
	// several members accept writes.
	paceTime = 10 * time.Second
	// paceBurst sets the burst size of the write rate limit: burst = rate * paceBurst, such as 1 MB
	// at 4 MB/s. Writes beyond the burst must wait. A write that would wait longer than maxPaceWait
	// is rejected.
	paceBurst, maxPaceWait = 250 * time.Millisecond, 2 * time.Second
)

// paces limits the write rate of each key prefix that has a quota.
type paces struct {
	reclaimable atomic.Int64

	mu sync.Mutex
	// For each key prefix, this map holds the time until which earlier writes have used up the rate
	// limit. A new write waits if that time is more than paceBurst away.
	until map[string]time.Time
}

// SetReclaimable tells [Monitor.Pace] how many bytes of old revisions, beyond [Monitor.MinHistory],
// are still in memory.
func (m *Monitor) SetReclaimable(bytes int64) { m.paces.reclaimable.Store(bytes) }

// Pace delays a write of the given size in bytes to a key prefix that has a quota. Quotas do not
// count old revisions, so a fast writer could otherwise fill the memory with them.
func (m *Monitor) Pace(ctx context.Context, prefix string, size int64, shrinks func() bool) error {
	free := m.free.Load()
	if m.limit == 0 || free < 0 {
		return nil
	}
	// Hold back memory for other clients. Compaction cannot free old revisions while a backup, a
	// snapshot or the journal reads them.
	free -= min(m.paces.reclaimable.Load(), m.shares().PaceReserve())
	// The permitted write rate is the free memory divided by paceTime. Compute how long this write
	// takes at that rate.
	available := max(free, m.shares().FullHistory(), size)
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

// reserve charges a write to the rate limit of its key prefix, and returns how long the write must
// wait. The cost is the time that the write takes at the permitted rate. A write that would wait
// longer than maxPaceWait is not charged.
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
