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
	// renewalPeriod is the minimum time for which the type renewingConns remembers that a
	// connection has renewed a lease.
	renewalPeriod = time.Second
	// Lease renewals are delayed only if at least minRenewingConns connections have renewed a lease
	// during the previous renewalPeriod.
	minRenewingConns = 40
)

// renewingConns tracks the connections that recently renewed a lease, to decide which renewals may
// be delayed and batched; see [kv.AllowDelay]. The zero value is ready for use.
type renewingConns struct {
	mu sync.Mutex
	// current and previous contain the connections that have renewed a lease in the current and in the previous time window.
	// [renewalPeriod] is the length of a window.
	current, previous map[netip.AddrPort]struct{}
	since             time.Time // start of the current period
}

// add records a lease renewal on conn, and reports whether the renewal may be delayed to share a log entry with other renewals. It
// returns false if conn renews frequently, because such a client may wait for each response before it sends the next renewal. It
// also returns false if only few connections renew leases, because a delay would then save no log entries.
func (r *renewingConns) add(conn netip.AddrPort, now time.Time) (canWait bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if age := now.Sub(r.since); age >= renewalPeriod {
		r.current, r.previous, r.since = map[netip.AddrPort]struct{}{}, r.current, now
		if age >= 2*renewalPeriod {
			r.previous = nil
		}
	}
	if _, ok := r.current[conn]; ok {
		return false
	}
	r.current[conn] = struct{}{}
	_, recent := r.previous[conn]
	return !recent && len(r.previous) >= minRenewingConns
}

// remoteAddr returns the address of the client of a call. It is the zero value unless the call uses TCP.
func remoteAddr(ctx context.Context) netip.AddrPort {
	if p, ok := peer.FromContext(ctx); ok {
		if tcp, ok := p.Addr.(*net.TCPAddr); ok {
			return tcp.AddrPort()
		}
	}
	return netip.AddrPort{}
}
