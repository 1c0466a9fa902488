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
	// paceTime sets the maximum write rate for a key prefix with a quota: at that rate, the writes would need paceTime to fill
	// all free memory. This is slow enough that old values and log entries are freed in time, even if several members accept
	// such writes.
	paceTime = 10 * time.Second
	// Writes to a prefix are delayed only when they are more than paceBurst ahead of the permitted rate. A write that would
	// have to wait longer than maxPaceWait is rejected.
	paceBurst, maxPaceWait = 250 * time.Millisecond, 2 * time.Second
)

// paces limits the write rate of each key prefix with a quota. For each prefix, it stores the time at which the writes so far
// would have ended at the permitted rate.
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
	// Convert the size to a time: a write that takes 1 % of the free memory costs 1 % of paceTime.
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

// reserve returns how long a write must wait. It charges the cost to the prefix, unless the wait exceeds maxPaceWait.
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
