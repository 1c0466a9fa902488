// Package backoff computes pauses that double after each failure. It uses no clock and no random
// numbers, so all layers can import it. Clients of a store use package retry, which also waits.
package backoff

import "time"

// Next returns the pause after another failure: twice the previous pause, clamped to [first,
// limit]. After a success, pass 0 as the previous pause.
func Next(last, first, limit time.Duration) time.Duration {
	return min(max(Doubled(last, 1, limit), first), limit)
}

// Doubled returns min(first * 2^n, limit), without overflow. n must not be negative.
func Doubled(first time.Duration, n int64, limit time.Duration) time.Duration {
	if first > limit>>n {
		return limit
	}
	return first << n
}
