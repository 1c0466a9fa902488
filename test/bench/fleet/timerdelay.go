package main

import (
	"context"
	"sync"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// timerDelay measures how late the timers of this process fire. Clients that starve take their own
// delay for that of the members, unlike machines with their own cores.
type timerDelay struct {
	mu      sync.Mutex
	longest time.Duration
}

// run measures until ctx ends.
func (d *timerDelay) run(ctx context.Context) {
	const interval = 100 * time.Millisecond
	for {
		began := time.Now()
		if cluster.Pause(ctx, interval) != nil {
			return
		}
		d.mu.Lock()
		d.longest = max(d.longest, time.Since(began)-interval)
		d.mu.Unlock()
	}
}

// takeLongest returns the longest delay since the last call.
func (d *timerDelay) takeLongest() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	longest := d.longest
	d.longest = 0
	return longest
}
