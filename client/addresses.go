package client

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/sys/dialhook"
)

// This file maintains the list of endpoints. Each address of a host name is an endpoint.

const (
	refreshPause = time.Second // between two lookups of a name, or two reads of the profile
	// lookupGrace is how long a new connection waits for a DNS lookup. After that, it uses the
	// addresses from the previous lookup.
	lookupGrace = 250 * time.Millisecond
)

// hostName is a configured DNS name, which can resolve to several IP addresses. Each address gets
// its own endpoint, and these endpoints share one hostName.
type hostName struct {
	// These fields are set when the hostName is created, and never change.
	client              *Client
	address, host, port string

	// Client.listMu guards the following fields.
	lookup *lookup   // the newest lookup, or nil
	ended  time.Time // when that lookup has ended; zero while it runs
}

// lookup is one DNS lookup of a host name. It can take seconds if a name server is down, so it may
// outlive the connection attempt that started it.
type lookup struct {
	done chan struct{}
	err  error
}

// endpoints returns the current list of the client's endpoints. The caller must not change the
// result.
func (c *Client) endpoints() []*endpoint { return *c.all.Load() }

// insert adds an endpoint at a position of the list. The caller holds listMu.
func (c *Client) insert(position int, e *endpoint) {
	all := slices.Insert(slices.Clone(c.endpoints()), position, e) // a copy, because other goroutines read the old list
	c.all.Store(&all)
}

// configure updates the client's configured endpoints to match the given addresses. The caller
// holds listMu.
func (c *Client) configure(addresses []string) error {
	for _, address := range addresses {
		if slices.ContainsFunc(c.endpoints(), func(e *endpoint) bool { return e.address == address && !e.obsolete.Load() }) {
			continue
		}
		e, err := c.newEndpoint(address, &c.cfg, c.session)
		if err != nil {
			return err
		}
		host, port, _ := net.SplitHostPort(e.target)
		if needsLookup(host) && !strings.HasPrefix(address, "unix:") {
			e.name = &hostName{client: c, address: address, host: host, port: port}
		}
		c.insert(c.cfg.EndpointOrder.position(len(c.endpoints())), e)
	}
	for _, e := range c.endpoints() {
		if !e.isLearned() && !slices.Contains(addresses, e.address) {
			e.obsolete.Store(true)
		}
	}
	return nil
}

// needsLookup reports whether host is a name that can have several or changing IP addresses.
func needsLookup(host string) bool {
	if host == "" || host == "localhost" {
		return false
	}
	_, err := netip.ParseAddr(host)
	return err != nil
}

// refresh looks for other addresses after a failure: it reads the profile again, and starts a
// lookup of each host name.
func (c *Client) refresh() {
	c.listMu.Lock()
	defer c.listMu.Unlock()
	if c.ctx.Err() != nil || time.Since(c.refreshed) < refreshPause {
		return
	}
	c.refreshed = time.Now()
	if c.cfg.LoadEndpoints != nil {
		if addresses := c.cfg.LoadEndpoints(); len(addresses) > 0 {
			_ = c.configure(addresses) // after an error, the old endpoints remain
		}
	}
	for _, e := range c.endpoints() {
		if e.name != nil {
			e.name.start()
		}
	}
}

// remove closes the selected endpoints. Their calls continue at another endpoint.
func (c *Client) remove(selected func(*endpoint) bool) {
	for _, e := range c.endpoints() {
		if selected(e) {
			c.listMu.Lock()
			remaining := slices.DeleteFunc(slices.Clone(c.endpoints()), func(other *endpoint) bool { return other == e })
			c.all.Store(&remaining)
			c.listMu.Unlock()
			c.current.CompareAndSwap(e, c.endpoints()[0])
			_ = e.close() // the connection is not used any more
		}
	}
}

// start begins a DNS lookup of the host name in the background, and returns this lookup. If an
// earlier lookup is still running or has just ended, start returns that one instead. The caller
// holds listMu.
func (n *hostName) start() *lookup {
	if n.lookup != nil {
		running := n.ended.IsZero()
		if running || time.Since(n.ended) < refreshPause {
			return n.lookup
		}
	}
	c := n.client
	l := &lookup{done: make(chan struct{})}
	n.lookup = l
	n.ended = time.Time{}
	go func() {
		defer close(l.done)
		ips, err := net.DefaultResolver.LookupHost(c.ctx, n.host)
		c.listMu.Lock()
		defer c.listMu.Unlock()
		n.ended = time.Now()
		l.err = cmp.Or(err, c.ctx.Err())
		if l.err == nil {
			l.err = n.assign(ips)
		}
	}()
	return l
}

// assign updates the client's endpoints after the host name n has resolved to ips. Each new IP
// address gets an endpoint. An endpoint of n whose address is no longer in ips is marked obsolete.
// The caller holds listMu.
func (n *hostName) assign(ips []string) error {
	c := n.client
	own := slices.DeleteFunc(slices.Clone(c.endpoints()), func(e *endpoint) bool { return e.name != n || e.obsolete.Load() })
	if len(own) == 0 { // the profile has dropped the name
		return nil
	}
	if c.cfg.EndpointOrder != FixedOrder {
		ips = shuffleAddresses(ips)
	}
	own[0].ip.CompareAndSwap(nil, &ips[0]) // before the first lookup, the name has one endpoint without an IP address
	for _, ip := range ips {
		if slices.ContainsFunc(own, func(e *endpoint) bool { return *e.ip.Load() == ip }) {
			continue
		}
		e, err := c.newEndpoint(n.address, &c.cfg, c.session)
		if err != nil {
			return err
		}
		e.name = n
		e.ip.Store(&ip)
		own = append(own, e)
		c.insert(len(c.endpoints()), e)
	}
	for _, e := range own {
		e.obsolete.Store(!slices.Contains(ips, *e.ip.Load()))
	}
	return nil
}

var errSlowLookup = errors.New("the lookup of the name has not finished")

// wait waits for a DNS lookup of the name, and returns the error of that lookup. It reuses a
// running or recent lookup. It returns errSlowLookup if lookupGrace passes or ctx ends first.
func (n *hostName) wait(ctx context.Context) error {
	n.client.listMu.Lock()
	l := n.start()
	n.client.listMu.Unlock()
	select {
	case <-l.done:
		return l.err
	case <-time.After(lookupGrace):
	case <-ctx.Done():
	}
	return errSlowLookup
}

func (e *endpoint) unresolved() bool { return e.name != nil && e.ip.Load() == nil }

func (e *endpoint) dialTarget(ctx context.Context, timeout time.Duration) (net.Conn, error) {
	target := e.target
	if path, ok := strings.CutPrefix(target, "unix://"); ok {
		d := net.Dialer{Timeout: timeout}
		return d.DialContext(ctx, "unix", path)
	}
	if e.name != nil {
		err := e.name.wait(ctx)
		if e.unresolved() { // if an earlier lookup has found an address, the error does not matter
			return nil, &net.OpError{Op: "dial", Err: cmp.Or[error](err, errOtherMember)}
		}
		target = net.JoinHostPort(*e.ip.Load(), e.name.port)
	}
	if e.obsolete.Load() { // another cluster can have taken the address
		return nil, &net.OpError{Op: "dial", Err: errOtherMember}
	}
	dial := func(ctx context.Context, addr string) (net.Conn, error) { return dialhook.DialTCP(ctx, addr, timeout) }
	if e.hosts != nil {
		return e.hosts.Dial(ctx, target, dial)
	}
	return dial(ctx, target)
}

// label names e in errors.
func (e *endpoint) label() string {
	if ip := e.ip.Load(); ip != nil {
		return e.address + " (" + *ip + ")"
	}
	return e.address
}
