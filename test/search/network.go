package search

import (
	"context"
	"fmt"
	"net"
	"slices"
	"syscall"
	"time"

	netclient "github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cluster/memnet"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/server"
)

// clientHosts is the number of machines on which the network clients run.
const clientHosts = 3

func clientHost(number int) string { return fmt.Sprintf("app%d", number) }

// endpoint returns the fake address that a client host dials to reach a simulated machine. The
// address encodes both numbers, so that the shared dial function knows who is connecting.
func endpoint(host, machine int) string { return fmt.Sprintf(endpointFormat, host, machine) }

// endpointFormat uses an IP address, because a host name would cause a real DNS query.
const endpointFormat = "127.1.%d.%d:2379"

func (c *cluster) dialServer(ctx context.Context, addr string) (net.Conn, error) {
	var host, number int
	if _, err := fmt.Sscanf(addr, endpointFormat, &host, &number); err != nil {
		return nil, err
	}
	planned := c.planned()
	i := slices.IndexFunc(planned, func(m *machine) bool { return m.number == number })
	if i < 0 || planned[i].state().diverged {
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}
	conn, err := c.net.Dial(ctx, clientHost(host), planned[i].clientAddr)
	if err != nil {
		return nil, err
	}
	return trustedConn{Conn: conn, machine: planned[i]}, nil
}

// trustedConn is a client connection that delivers only responses that can be trusted. Read fails
// once the test has deliberately corrupted the member's data; see skipCommand.
type trustedConn struct {
	net.Conn
	machine *machine
}

func (c trustedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.machine.state().diverged {
		return 0, &net.OpError{Op: "read", Err: syscall.ECONNRESET}
	}
	return n, err
}

// serve runs a member's client-facing server in the background, until the process p is told to
// stop. The returned function waits until the server has ended.
func (c *cluster) serve(p *process, node *member.Node) (wait func()) {
	if !c.servers {
		return func() {}
	}
	m := p.machine
	var listener net.Listener
	m.update(func(*machineState) { // a crash must not come between the check and the listener
		if !p.crashed.Load() {
			listener = c.net.Listen(m.clientAddr)
		}
	})
	if listener == nil {
		return func() {}
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		s, err := server.New(node, node, server.Config{Listeners: []net.Listener{listener}, Logger: c.log.With("member", m.name)})
		if err == nil {
			err = s.Run(p.ctx)
		}
		if err != nil && !p.crashed.Load() {
			c.report.fail("the server of %s has failed: %v", m.name, err)
		}
	}()
	return func() { <-done }
}

// newNetworkClient returns a client that tries the endpoints in a random order.
func (c *client) newNetworkClient(token string) *netclient.Client {
	var endpoints []string
	for _, i := range c.rng.Perm(len(c.machineNumbers)) {
		endpoints = append(endpoints, endpoint(c.number%clientHosts, c.machineNumbers[i]))
	}
	remote, err := netclient.New(netclient.Config{Endpoints: endpoints, Token: token, NoRequestIDs: c.rng.IntN(8) == 0})
	if err != nil {
		panic(err) // the settings are valid
	}
	return remote
}

// route identifies the connections from one address (the side that dials) to another (the side that
// listens).
type route struct{ from, to string }

// routeFaults is the sum of the faults on a route. The delay includes the distance.
type routeFaults struct {
	cuts  int
	delay time.Duration
	// smallPackets counts the active faults that limit the packet size on this route. While it is
	// positive, packets above maxPacket bytes are dropped.
	smallPackets int
}

const maxPacket = 600

func (c *cluster) addRouteFaults(r route, f routeFaults) {
	c.routesMu.Lock()
	defer c.routesMu.Unlock()
	sum := c.routes[r]
	sum.cuts += f.cuts
	sum.delay += f.delay
	sum.smallPackets += f.smallPackets
	c.routes[r] = sum
	effect := memnet.Route{Cut: sum.cuts > 0, Delay: sum.delay}
	if sum.smallPackets > 0 {
		effect.MaxWrite = maxPacket
	}
	c.net.SetRoute(r.from, r.to, effect)
}

// disturbRoute adds the network faults f to the connections of the route r, and removes them when
// the action ends.
func (a *action) disturbRoute(r route, f routeFaults) {
	a.addRouteFaults(r, f)
	a.undo(func() {
		a.addRouteFaults(r, routeFaults{cuts: -f.cuts, delay: -f.delay, smallPackets: -f.smallPackets})
	})
}

// disturb injects the network faults f into the connections that one machine opens to another.
func (a *action) disturb(from, to *machine, f routeFaults) {
	a.disturbRoute(route{from.addr, to.addr}, f)
}

// disturbClients blocks or delays the connections from one client host to the target member or to
// all members. A client may then retry a request, and the original request may arrive after the
// retry.
func disturbClients(a *action) {
	host := clientHost(a.rng.IntN(clientHosts))
	f := pick(a.rng, routeFaults{cuts: 1}, routeFaults{delay: upTo(a.rng, 2*time.Second)})
	for _, m := range pick(a.rng, []*machine{a.target}, a.planned()) {
		a.disturbRoute(route{host, m.clientAddr}, f)
	}
}

func (a *action) separate(side, otherSide []*machine) {
	for _, m := range side {
		for _, other := range otherSide {
			a.disturb(m, other, routeFaults{cuts: 1})
			a.disturb(other, m, routeFaults{cuts: 1})
		}
	}
}

func isolate(a *action) { a.separate([]*machine{a.target}, a.others()) }

func partition(a *action) {
	others := a.others()
	a.rng.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	half := len(others) / 2
	a.separate(append([]*machine{a.target}, others[:half]...), others[half:])
}

func cutLink(a *action) {
	if others := a.others(); len(others) > 0 {
		a.separate([]*machine{a.target}, []*machine{pick(a.rng, others...)})
	}
}

func cutOneWay(a *action) {
	outgoing := pick(a.rng, false, true)
	for _, other := range a.others() {
		if outgoing {
			a.disturb(a.target, other, routeFaults{cuts: 1})
		} else {
			a.disturb(other, a.target, routeFaults{cuts: 1})
		}
	}
}

// dropLargePackets simulates a wrong MTU on the target machine: heartbeats arrive, but larger
// messages with log entries do not.
func dropLargePackets(a *action) {
	for _, other := range a.others() {
		a.disturb(a.target, other, routeFaults{smallPackets: 1})
		a.disturb(other, a.target, routeFaults{smallPackets: 1})
	}
}

func slowLinks(a *action) {
	limit := pick(a.rng, 50*time.Millisecond, 400*time.Millisecond, 2*time.Second)
	for _, other := range a.others() {
		a.disturb(a.target, other, routeFaults{delay: upTo(a.rng, limit)})
		a.disturb(other, a.target, routeFaults{delay: upTo(a.rng, limit)})
	}
}

// narrowLinks injects a fault: it limits the bandwidth between the member a.target and each other
// member.
func narrowLinks(a *action) {
	rate := pick[int64](a.rng, 4<<10, 32<<10, 256<<10)
	for _, other := range a.others() {
		for _, r := range []route{{a.target.addr, other.addr}, {other.addr, a.target.addr}} {
			a.net.SetBandwidth(r.from, r.to, rate)
			a.undo(func() { a.net.SetBandwidth(r.from, r.to, 0) })
		}
	}
}
