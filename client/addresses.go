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
	// lookupGrace is how long a new connection waits for a lookup before it uses the previous result.
	lookupGrace = 250 * time.Millisecond
)

// hostName is the name in a configured endpoint. Client.listMu guards its last two fields.
type hostName struct {
	client              *Client
	address, host, port string
	lookup              *lookup // the newest one, or nil
	ended               time.Time
}

// lookup outlives the attempt that has started it, because a dead name server delays each lookup by seconds.
type lookup struct {
	done chan struct{}
	err  error
}

// endpoints returns the current list. The caller must not change the result.
func (c *Client) endpoints() []*endpoint { return *c.all.Load() }

// add appends an endpoint. The caller holds listMu.
func (c *Client) add(e *endpoint) { c.all.Store(new(append(slices.Clip(c.endpoints()), e))) }

// configure adds the missing addresses, and makes the other configured endpoints obsolete. The caller holds listMu.
func (c *Client) configure(addresses []string) error {
	for _, address := range addresses {
		if slices.ContainsFunc(c.endpoints(), func(e *endpoint) bool { return e.address == address && !e.obsolete.Load() }) {
			continue
		}
		e, err := newEndpoint(address, &c.cfg, c.session)
		if err != nil {
			return err
		}
		host, port, _ := net.SplitHostPort(e.target)
		if _, notIP := netip.ParseAddr(host); notIP != nil && host != "" && host != "localhost" && !strings.HasPrefix(address, "unix:") {
			e.name = &hostName{client: c, address: address, host: host, port: port}
		}
		c.add(e)
	}
	for _, e := range c.endpoints() {
		if !e.isLearned() && !slices.Contains(addresses, e.address) {
			e.obsolete.Store(true)
		}
	}
	return nil
}

// refresh looks for other addresses after a failure.
func (c *Client) refresh() {
	c.listMu.Lock()
	defer c.listMu.Unlock()
	if c.ctx.Err() != nil || time.Since(c.refreshed) < refreshPause {
		return
	}
	c.refreshed = time.Now()
	if c.loadEndpoints != nil {
		if addresses := c.loadEndpoints(); len(addresses) > 0 {
			_ = c.configure(addresses) // the old endpoints remain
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
			c.all.Store(new(slices.DeleteFunc(slices.Clone(c.endpoints()), func(other *endpoint) bool { return other == e })))
			c.listMu.Unlock()
			c.current.CompareAndSwap(e, c.endpoints()[0])
			_ = e.close() // the connection is not used any more
		}
	}
}

// start returns a running or recent lookup. The caller holds listMu.
func (n *hostName) start() *lookup {
	if n.lookup != nil && (n.ended.IsZero() || time.Since(n.ended) < refreshPause) {
		return n.lookup
	}
	c, l := n.client, &lookup{done: make(chan struct{})}
	n.lookup, n.ended = l, time.Time{}
	go func() {
		defer close(l.done)
		ips, err := net.DefaultResolver.LookupHost(c.ctx, n.host)
		c.listMu.Lock()
		defer c.listMu.Unlock()
		n.ended, l.err = time.Now(), cmp.Or(err, c.ctx.Err())
		if l.err == nil {
			l.err = n.assign(ips)
		}
	}()
	return l
}

// assign gives each address an endpoint. The caller holds listMu.
func (n *hostName) assign(ips []string) error {
	c := n.client
	own := slices.DeleteFunc(slices.Clone(c.endpoints()), func(e *endpoint) bool { return e.name != n || e.obsolete.Load() })
	if len(own) == 0 { // the profile has dropped the name
		return nil
	}
	own[0].ip.CompareAndSwap(nil, &ips[0])
	for _, ip := range ips {
		if slices.ContainsFunc(own, func(e *endpoint) bool { return *e.ip.Load() == ip }) {
			continue
		}
		e, err := newEndpoint(n.address, &c.cfg, c.session)
		if err != nil {
			return err
		}
		e.name, own = n, append(own, e)
		e.ip.Store(&ip)
		c.add(e)
	}
	for _, e := range own {
		e.obsolete.Store(!slices.Contains(ips, *e.ip.Load()))
	}
	return nil
}

var errSlowLookup = errors.New("the lookup of the name has not finished")

// wait returns the error of a recent lookup, or errSlowLookup after lookupGrace.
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

// dialTarget opens a connection to the address of e.
func (e *endpoint) dialTarget(ctx context.Context, timeout time.Duration) (net.Conn, error) {
	target := e.target
	if path, ok := strings.CutPrefix(target, "unix://"); ok {
		d := net.Dialer{Timeout: timeout}
		return d.DialContext(ctx, "unix", path)
	}
	if e.name != nil {
		if err := e.name.wait(ctx); e.unresolved() {
			return nil, &net.OpError{Op: "dial", Err: cmp.Or[error](err, errOtherMember)}
		}
		target = net.JoinHostPort(*e.ip.Load(), e.name.port)
	}
	if e.obsolete.Load() { // another cluster can have taken the address
		return nil, &net.OpError{Op: "dial", Err: errOtherMember}
	}
	return dialhook.DialTCP(ctx, target, timeout)
}

// label names e in errors.
func (e *endpoint) label() string {
	if ip := e.ip.Load(); ip != nil {
		return e.address + " (" + *ip + ")"
	}
	return e.address
}
