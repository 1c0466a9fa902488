// Package wakeup lets periodic tasks wake up at the same time. Most of the CPU time of an idle
// member is spent on waking up threads, and tasks that run together need only one wake-up.
package wakeup

import (
	"context"
	"time"
)

// After is like [time.After], but the wait ends at the next multiple of interval on the system
// clock. The wait is never longer than interval.
func After(interval time.Duration) <-chan time.Time { return time.After(delay(time.Now(), interval)) }

// Next returns the time at which a wait with [After] would end.
func Next(interval time.Duration) time.Time {
	now := time.Now()
	return now.Add(delay(now, interval))
}

// Sleep waits like [After], or until ctx ends.
func Sleep(ctx context.Context, interval time.Duration) {
	select {
	case <-After(interval):
	case <-ctx.Done():
	}
}

// delay returns how long a periodic task should sleep: normally until the next multiple of
// interval.
func delay(now time.Time, interval time.Duration) time.Duration {
	if wait := now.Truncate(interval).Add(interval).Sub(now); wait > interval/16 {
		return wait
	}
	// The next multiple of interval is very close, perhaps because the last timer fired slightly
	// early. Sleep for a whole interval instead, so that the task does not run again at once.
	return interval
}
