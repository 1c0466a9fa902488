package etcdapi

import (
	"net/netip"
	"testing"
	"time"
)

func TestRenewingConns(t *testing.T) {
	var r renewingConns
	now := time.Now()
	conn := func(i int) netip.AddrPort { return netip.AddrPortFrom(netip.IPv6Loopback(), uint16(i)) }
	// 1,000 clients renew every 10 s. Client 0 sends each renewal 10 ms after the last one.
	for i := range 2500 {
		now = now.Add(10 * time.Millisecond)
		if got, want := r.add(conn(i%1000+1), now), i >= 100; got != want {
			t.Fatalf("renewal %d can wait: %v, want %v", i, got, want)
		}
		if r.add(conn(0), now) {
			t.Fatalf("renewal %d of the sequential client can wait", i)
		}
	}
	for i := range 2 * maxDelayedRenewals {
		if got, want := r.add(conn(2000), now), i < maxDelayedRenewals; got != want {
			t.Fatalf("renewal %d of a program with several leases can wait: %v, want %v", i, got, want)
		}
	}
	// 100 clients renew every 10 s.
	now = now.Add(2 * renewalPeriod)
	for i := range 250 {
		now = now.Add(100 * time.Millisecond)
		if r.add(conn(i%100+1), now) {
			t.Fatalf("renewal %d can wait on a member with few renewals", i)
		}
	}
}
