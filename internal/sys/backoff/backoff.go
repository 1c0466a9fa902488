// Package backoff computes pauses that double after each failure. It uses no clock and no random numbers, so all layers
// can import it. Clients of a store use package retry, which also waits.
package backoff

import "time"

// Next returns the pause after another failure: twice the previous pause last, but at least first. The
// result never exceeds limit. The caller passes 0 as last after a success.
func Next(last, first, limit time.Duration) time.Duration {
	return min(max(Doubled(last, 1, limit), first), limit)
}

// Doubled returns first after n doublings, but at most limit. n must not be negative.
func Doubled(first time.Duration, n int64, limit time.Duration) time.Duration {
	if first > limit>>n {
		return limit
	}
	return first << n
}
