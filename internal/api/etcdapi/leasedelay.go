package etcdapi

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"time"

	"google.golang.org/grpc/peer"
)

const (
	// renewalPeriod is the time window for counting the connections that renew leases. A connection
	// is remembered for at least this long after a renewal.
	renewalPeriod = time.Second
	// minRenewingConns is how many connections must renew leases within one renewalPeriod before
	// the member starts to batch renewals.
	minRenewingConns = 40
	// maxDelayedRenewals is how many recent renewals of one connection may be delayed. A program
	// often has a few leases, and one renewal that cannot wait ends the delay of all others.
	maxDelayedRenewals = 4
)

// renewingConns tracks the connections that recently renewed a lease, to decide which renewals may
// be delayed and batched; see [kv.AllowDelay]. The zero value is ready for use.
type renewingConns struct {
	mu sync.Mutex
	// current and previous count the renewals of each connection in the current and in the previous
	// time window. [renewalPeriod] is the length of a window.
	current, previous map[netip.AddrPort]int
	since             time.Time // start of the current period
}

// add records a lease renewal on conn. It reports whether the renewal may be delayed, to share a
// log entry with other renewals.
func (r *renewingConns) add(conn netip.AddrPort, now time.Time) (canWait bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if age := now.Sub(r.since); age >= renewalPeriod {
		r.current, r.previous, r.since = map[netip.AddrPort]int{}, r.current, now
		if age >= 2*renewalPeriod {
			r.previous = nil
		}
	}
	r.current[conn]++
	// This client may be renewing many leases one by one, and the delays would add up.
	if r.current[conn]+r.previous[conn] > maxDelayedRenewals {
		return false
	}
	// Delay the renewal only if many connections are renewing leases. With few, there would be
	// nothing to batch.
	return len(r.previous) >= minRenewingConns
}

// remoteAddr returns the address of the client of a call. It is the zero value unless the call uses
// TCP.
func remoteAddr(ctx context.Context) netip.AddrPort {
	if p, ok := peer.FromContext(ctx); ok {
		if tcp, ok := p.Addr.(*net.TCPAddr); ok {
			return tcp.AddrPort()
		}
	}
	return netip.AddrPort{}
}
