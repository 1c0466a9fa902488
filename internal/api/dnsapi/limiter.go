package dnsapi

import (
	"hash/maphash"
	"net/netip"
	"sync"
	"time"
)

type verdict int

const (
	send verdict = iota
	// slip means an empty response with the truncation flag (TC). A real client then retries over
	// TCP, and a query with a forged source address causes no traffic amplification.
	slip
	drop
)

// limiter limits the rate of DNS responses to each client network.
//
// Source: Vixie and Schryver, "DNS Response Rate Limiting", ISC-TN-2012-1.
type limiter struct {
	interval time.Duration // between two responses; 0 disables the limit
	seed     maphash.Seed

	mu sync.Mutex
	// buckets holds the rate limiter's token buckets, indexed by a hash of the client's network. A
	// full bucket allows one second's worth of responses.
	buckets [4096]struct {
		fullAt  time.Duration // the time at which the bucket is full again
		slipped bool          // the last verdict above the limit was slip
	}
}

func newLimiter(rate int) *limiter {
	l := &limiter{seed: maphash.MakeSeed()}
	if rate > 0 {
		l.interval = time.Second / time.Duration(rate)
	}
	return l
}

// admit applies the rate limit to one response. now must be monotonic and not negative.
func (l *limiter) admit(client netip.Addr, now time.Duration) verdict {
	client = client.Unmap()
	if l.interval == 0 || client.IsLoopback() {
		return send
	}
	bits := 56
	if client.Is4() {
		bits = 24
	}
	network, _ := client.Prefix(bits) // bits is valid for the address family
	bucket := &l.buckets[maphash.Comparable(l.seed, network.Addr().As16())%uint64(len(l.buckets))]

	l.mu.Lock()
	defer l.mu.Unlock()
	if fullAt := max(bucket.fullAt, now) + l.interval; fullAt <= now+time.Second {
		bucket.fullAt = fullAt
		return send
	}
	bucket.slipped = !bucket.slipped
	if bucket.slipped {
		return slip
	}
	return drop
}
