// Package resolver keeps slow and failed name servers from breaking connections. If the first name
// server is down, each lookup takes seconds, which is more than an attempt to connect may take.
package resolver

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// lookupPatience is how long a lookup may run before dials use the previous result.
	lookupPatience = 100 * time.Millisecond
	// nextAddrDelay is the head start of each IP address of a host over the next one (RFC 8305).
	nextAddrDelay = 250 * time.Millisecond
	// maxHosts limits the remembered lookups. A full table is emptied.
	maxHosts = 4096
)

var errNoAddress = errors.New("the host has no address")

// DialFunc opens a connection to addr. It must return when ctx ends.
type DialFunc = func(ctx context.Context, addr string) (net.Conn, error)

// Resolver remembers its lookups. A lookup continues after its caller has given up, and the next
// attempt uses its result. It is safe for concurrent use.
type Resolver struct {
	lookupHost func(ctx context.Context, host string) ([]string, error)
	ctx        context.Context // ends with Close
	cancel     context.CancelFunc
	running    sync.WaitGroup

	mu     sync.Mutex
	latest map[string]*lookup // by host
}

type lookup struct {
	began       time.Time
	previous    []string // the result of the lookup before this one
	previousErr error
	done        chan struct{} // closed when ips and err are set
	ips         []string
	err         error
}

// New returns a Resolver. lookupHost must have a time limit of its own; nil means the resolver of
// the system.
func New(lookupHost func(ctx context.Context, host string) ([]string, error)) *Resolver {
	if lookupHost == nil {
		lookupHost = systemLookup
	}
	r := &Resolver{lookupHost: lookupHost, latest: map[string]*lookup{}}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	return r
}

// systemLookup returns as soon as ctx is canceled. [net.Resolver.LookupHost] would wait for the
// timeout of the name server.
func systemLookup(ctx context.Context, host string) (ips []string, _ error) {
	addrs, err := net.DefaultResolver.LookupIPAddr(ctx, host)
	for _, addr := range addrs {
		ips = append(ips, addr.String())
	}
	return ips, err
}

// Close ends the running lookups. It returns nil.
func (r *Resolver) Close() error {
	r.mu.Lock()
	r.cancel()
	r.mu.Unlock()
	r.running.Wait()
	return nil
}

// Dial connects to addr with dial, after it has replaced a host name by an IP address.
func (r *Resolver) Dial(ctx context.Context, addr string, dial DialFunc) (net.Conn, error) {
	host, port, isName := splitName(addr)
	if !isName {
		return dial(ctx, addr)
	}
	ips, lookupErr := r.resolve(ctx, host, wantsAny)
	conn, err := dialAny(ctx, ips, port, dial)
	if err != nil && lookupErr != nil {
		// The host may have moved, so a refusal at an old address does not prove a stop.
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: lookupErr}
	}
	return conn, err
}

// Await returns nil when the host of addr has an IP address, so that the next Dial needs no answer
// of a name server. It repeats a lookup that has timed out, until ctx ends.
func (r *Resolver) Await(ctx context.Context, addr string) error {
	host, _, isName := splitName(addr)
	if !isName {
		return nil
	}
	for {
		ips, err := r.resolve(ctx, host, wantsAny)
		if len(ips) > 0 {
			return nil
		}
		dnsErr, isDNS := errors.AsType[*net.DNSError](err)
		if !isDNS || !dnsErr.IsTimeout {
			return cmp.Or(err, errNoAddress)
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(lookupPatience):
		}
	}
}

// splitName splits an address, and reports whether its host needs a lookup.
func splitName(addr string) (host, port string, isName bool) {
	host, port, err := net.SplitHostPort(addr)
	_, ipErr := netip.ParseAddr(host)
	return host, port, err == nil && host != "" && ipErr != nil
}

func wantsAny(string) bool { return true }

// DialOnce connects to addr for a caller that makes no second attempt. The timeout begins after the
// lookup.
func DialOnce(ctx context.Context, addr string, timeout time.Duration) (net.Conn, error) {
	r := New(nil)
	defer r.Close()
	return r.Dial(ctx, addr, func(ctx context.Context, addr string) (net.Conn, error) {
		dialer := net.Dialer{Timeout: timeout}
		return dialer.DialContext(ctx, "tcp", addr)
	})
}

// Finds reports whether the lookup of host has a wanted result.
func (r *Resolver) Finds(ctx context.Context, host string, isWanted func(result string) bool) bool {
	results, _ := r.resolve(ctx, host, isWanted) // a failed lookup leaves the previous results, or none
	return slices.ContainsFunc(results, isWanted)
}

// resolve returns the addresses of host. With an error, it can return those of an earlier lookup.
// It waits for a slow lookup only if no earlier address is wanted.
func (r *Resolver) resolve(ctx context.Context, host string, isWanted func(string) bool) ([]string, error) {
	l, err := r.start(host)
	if err != nil {
		return nil, err
	}
	var isSlow <-chan time.Time
	if slices.ContainsFunc(l.previous, isWanted) {
		isSlow = time.After(lookupPatience - time.Since(l.began))
	}
	select {
	case <-l.done:
		return l.ips, l.err
	case <-isSlow:
		return l.previous, l.previousErr
	case <-ctx.Done():
		return nil, &net.DNSError{Name: host, Err: "no answer yet", UnwrapErr: ctx.Err(), IsTimeout: true}
	}
}

// start returns the running lookup of host, and starts one if there is none.
func (r *Resolver) start(host string) (*lookup, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ctx.Err() != nil {
		return nil, net.ErrClosed
	}
	next := &lookup{began: time.Now(), done: make(chan struct{})}
	if last := r.latest[host]; last != nil {
		select {
		case <-last.done:
			next.previous = last.ips
			next.previousErr = last.err
		default:
			return last, nil
		}
	}
	if len(r.latest) >= maxHosts {
		clear(r.latest)
	}
	r.latest[host] = next
	r.running.Go(func() {
		defer close(next.done)
		next.setResult(r.lookupHost(r.ctx, host))
	})
	return next, nil
}

// setResult keeps the previous addresses if the lookup has brought no answer, so that members can
// reconnect during an outage of the name servers. "No such host" is an answer.
func (l *lookup) setResult(ips []string, err error) {
	dnsErr, isDNS := errors.AsType[*net.DNSError](err)
	isDeleted := isDNS && dnsErr.IsNotFound
	if err != nil && !isDeleted {
		ips = l.previous
	}
	l.ips = ips
	l.err = err
}

// dialAny returns the first connection that one of the IP addresses accepts, or else the first
// error. An address that drops packets delays the next one only by nextAddrDelay.
func dialAny(ctx context.Context, ips []string, port string, dial DialFunc) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conns := make([]net.Conn, len(ips))
	errs := make([]error, len(ips))
	var dials sync.WaitGroup
	for i, ip := range ips {
		ended := make(chan struct{})
		dials.Go(func() {
			defer close(ended)
			conns[i], errs[i] = dial(ctx, net.JoinHostPort(ip, port))
			if errs[i] == nil {
				cancel()
			}
		})
		select {
		case <-ended:
		case <-time.After(nextAddrDelay):
		}
		if ctx.Err() != nil {
			break
		}
	}
	dials.Wait()
	var first net.Conn
	for _, conn := range conns {
		if first == nil {
			first = conn
		} else if conn != nil {
			_ = conn.Close() // unused
		}
	}
	if first == nil {
		return nil, cmp.Or(cmp.Or(errs...), errNoAddress)
	}
	return first, nil
}
