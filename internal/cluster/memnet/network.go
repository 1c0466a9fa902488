// Package memnet is a network in memory for tests of whole members. It also works in a bubble of
// testing/synctest.
package memnet

import (
	"context"
	"fmt"
	"net"
	"sync"
	"syscall"
	"time"
)

// Network connects the members of a cluster in memory. During a partition no data
// arrives, and no connection fails. After the partition, all sent data arrives, as if TCP
// had retransmitted it.
type Network struct {
	mu        sync.Mutex
	listeners map[string]*listener // by address
	stopped   map[string]bool      // addresses of stopped members
	group     map[string]int       // address → group; the default is group 0
	routes    map[[2]string]Route  // by the addresses of the dialing and the listening side
	changed   chan struct{}        // closed when the groups or the routes change
	links     map[*link]struct{}
	wires     map[[2]string]*wire // by the addresses of the sender and the receiver
	uplinks   map[string]*wire    // by the address of the sender
}

// Route describes the connections that one address opens to another. The zero Route has no fault
// and no latency.
type Route struct {
	// Cut blocks all data on this route's connections. If the route from A to B is cut, connections
	// that B opens to A still work, as with a firewall.
	Cut bool
	// Delay is the latency in each direction.
	Delay time.Duration
	// MaxWrite is the size in bytes of the largest write that is delivered; 0 means no limit. After
	// a larger write, the connection delivers nothing until a route or the partition changes. This
	// imitates TCP on a path that drops large packets.
	MaxWrite int
}

// New returns a network without faults.
func New() *Network {
	return &Network{
		listeners: map[string]*listener{}, stopped: map[string]bool{}, routes: map[[2]string]Route{},
		changed: make(chan struct{}), links: map[*link]struct{}{}, wires: map[[2]string]*wire{}, uplinks: map[string]*wire{},
	}
}

type address string

func (address) Network() string  { return "memnet" }
func (a address) String() string { return string(a) }

// backlog is the maximum number of connections that wait for Accept.
const backlog = 64

type listener struct {
	net    *Network
	at     address
	queue  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

// Listen opens a listener at addr. The caller must first close any previous listener at this
// address.
func (n *Network) Listen(addr string) net.Listener {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.stopped, addr)
	return n.newListener(addr)
}

func (n *Network) newListener(addr string) *listener {
	l := &listener{net: n, at: address(addr), queue: make(chan net.Conn, backlog), closed: make(chan struct{})}
	n.listeners[addr] = l
	return l
}

// Again returns a new listener at the address of the closed listener l. A member calls it when it
// starts a second time within one process.
func (l *listener) Again() (net.Listener, error) {
	l.net.mu.Lock()
	defer l.net.mu.Unlock()
	if l.net.stopped[string(l.at)] {
		return nil, net.ErrClosed
	}
	return l.net.newListener(string(l.at)), nil
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case <-l.closed:
	case c := <-l.queue:
		return c, nil
	}
	return nil, &net.OpError{Op: "accept", Net: l.at.Network(), Addr: l.at, Err: net.ErrClosed}
}

func (l *listener) Close() error {
	l.once.Do(func() {
		l.net.mu.Lock()
		if l.net.listeners[string(l.at)] == l {
			delete(l.net.listeners, string(l.at))
		}
		l.net.mu.Unlock()
		close(l.closed)
		for { // close the connections that were not accepted
			select {
			case c := <-l.queue:
				_ = c.Close()
			default:
				return
			}
		}
	})
	return nil
}

func (l *listener) Addr() net.Addr { return l.at }

// Dial connects two addresses. During a partition it waits until the addresses are
// connected again or ctx ends.
func (n *Network) Dial(ctx context.Context, from, to string) (net.Conn, error) {
	fail := func(err error) (net.Conn, error) {
		return nil, &net.OpError{Op: "dial", Net: address("").Network(), Addr: address(to), Err: err}
	}
	for {
		if err := ctx.Err(); err != nil {
			return fail(err)
		}
		conn, changed, err := n.tryDial(from, to)
		if changed == nil {
			if err != nil {
				return fail(err)
			}
			return conn, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// tryDial connects two addresses. If a partition separates them, it returns a channel
// that is closed after the next change of the partition.
func (n *Network) tryDial(from, to string) (conn net.Conn, changed <-chan struct{}, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case n.stopped[from]:
		return nil, nil, net.ErrClosed
	case n.route(from, to).Cut:
		return nil, n.changed, nil
	}
	l := n.listeners[to]
	if l == nil || len(l.queue) == cap(l.queue) {
		return nil, nil, syscall.ECONNREFUSED
	}
	link := newLink(n, from, to)
	link.setRoute(n.route(from, to))
	n.links[link] = struct{}{}
	l.queue <- &link.ends[1] // does not block: there is space, and n.mu is held
	return &link.ends[0], nil, nil
}

// Partition splits the network: an address can reach only the addresses in its own group. groups
// maps each address to the number of its group. All addresses that groups does not contain are in
// group 0.
func (n *Network) Partition(groups map[string]int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.group = groups
	n.updateLinks()
}

// SetRoute sets the simulated network conditions between two addresses. They apply to all existing
// and future connections that the first address opens to the second.
func (n *Network) SetRoute(from, to string, r Route) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.routes[[2]string{from, to}] = r
	n.updateLinks()
}

// route returns the route from one address to another, which is cut if a partition separates them.
// n.mu must be held.
func (n *Network) route(from, to string) Route {
	r := n.routes[[2]string{from, to}]
	if n.group[from] != n.group[to] {
		r.Cut = true
	}
	return r
}

func (n *Network) updateLinks() {
	close(n.changed)
	n.changed = make(chan struct{})
	for link := range n.links {
		link.setRoute(n.route(string(link.ends[0].at), string(link.ends[1].at)))
	}
}

// Stop simulates the end of the process at addr: it closes the listener and all connections of that
// address. No new connection can be opened from addr until Listen is called for it again.
func (n *Network) Stop(addr string) {
	n.mu.Lock()
	n.stopped[addr] = true
	l := n.listeners[addr]
	var ends []*conn
	for link := range n.links {
		for i := range link.ends {
			if string(link.ends[i].at) == addr {
				ends = append(ends, &link.ends[i])
			}
		}
	}
	n.mu.Unlock()
	if l != nil {
		_ = l.Close()
	}
	for _, e := range ends {
		_ = e.Close()
	}
}

func (n *Network) forget(l *link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.links, l)
}

// Describe describes the partition group of addr for the message of a failed test, such as ", in
// group 1 of a partition". It returns "" if there is no partition.
func (n *Network) Describe(addr string) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.group) == 0 {
		return ""
	}
	return fmt.Sprintf(", in group %d of a partition", n.group[addr])
}
