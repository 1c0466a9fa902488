// Package wakeup lets periodic tasks wake up at the same time. Most of the CPU time of an idle member
// is spent on waking up threads, and tasks that run together need only one wake-up.
package wakeup

import "time"

// After is like [time.After], but the wait ends at the next multiple of interval on the system
// clock. The wait is never longer than interval.
func After(interval time.Duration) <-chan time.Time { return time.After(delay(time.Now(), interval)) }

// delay returns the time until the next multiple of interval. If that time is very short, it returns a whole interval instead.
// Otherwise a periodic task whose timer fired slightly early would run twice in a row.
func delay(now time.Time, interval time.Duration) time.Duration {
	if wait := now.Truncate(interval).Add(interval).Sub(now); wait > interval/16 {
		return wait
	}
	return interval
}
