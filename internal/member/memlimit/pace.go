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
	// paceTime is the time in which the writes to one prefix with a quota may use all free memory. Old values and log
	// entries are freed sooner, even if several members accept such writes.
	paceTime = 10 * time.Second
	// A prefix can be paceBurst ahead of its pace without a delay. A write that would wait longer than maxPaceWait is rejected.
	paceBurst, maxPaceWait = 250 * time.Millisecond, 2 * time.Second
)

// paces contains the time until which each prefix has used its share of the free memory.
type paces struct {
	mu    sync.Mutex
	until map[string]time.Time
}

// Pace delays a write of size bytes to a prefix with a quota. A quota counts only current values, so a fast writer could
// otherwise fill the memory with old ones. A write for which shrinks returns true is never rejected.
func (m *Monitor) Pace(ctx context.Context, prefix string, size int64, shrinks func() bool) error {
	free := m.free.Load()
	if m.limit == 0 || free < 0 {
		return nil
	}
	// The write costs the same share of paceTime that it takes of the free memory.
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
