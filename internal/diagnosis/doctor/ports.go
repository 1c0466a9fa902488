package doctor

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/cause"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/kv"
)

// ports connects to the ports of the other members.
type ports struct {
	*Doctor
	// opened records each kind of port, such as the client port, that has ever been reachable on
	// any member. Only these kinds are reported when they are closed. A firewall may block the
	// others on purpose.
	opened sync.Map
}

func (d *Doctor) portExamination() func(context.Context) []kv.Finding {
	p := &ports{Doctor: d}
	last := time.Now().Add(-3 * interval)
	var seen streaks
	return func(ctx context.Context) []kv.Finding {
		if d.host.Transport == nil || d.server.Load() == nil || d.host.Reports.Status().Role == kv.LearnerRole {
			return nil
		}
		due := len(seen) > 0 || time.Since(last) > 5*interval
		if due {
			last = time.Now()
		}
		members := d.host.Machine.Members()
		peers := d.host.Transport.Peers()
		found := make([][]kv.Finding, len(members))
		var group sync.WaitGroup
		start := func(check func()) { group.Go(func() { d.guard("ports", check) }) }
		for i, m := range members {
			k := slices.IndexFunc(peers, func(p transport.PeerStatus) bool { return kv.MemberID(p.ID) == m.ID })
			switch {
			case k < 0 || peers[k].Dormant:
			case !peers[k].Connected && !p.leads() && d.host.Reports.Status().Leader != 0: // the leader examines absent members
			case !peers[k].Connected:
				start(func() { found[i] = p.ofAbsent(ctx, m) })
			case due:
				start(func() {
					found[i] = append(p.ofClientPort(ctx, m, members), p.ofPresent(ctx, m, gossipPort, d.host.GossipAddr(m.ID))...)
					if addr := peers[k].Addr; slices.Contains(m.PeerAddrs, addr) { // a former name need not resolve
						found[i] = append(found[i], p.ofName(ctx, addr, net.DefaultResolver.LookupHost)...)
					} else {
						found[i] = append(found[i], p.ofUnusedAddrs(ctx, m, addr)...)
					}
				})
			}
		}
		group.Wait()
		return seen.confirmed(slices.Concat(found...))
	}
}

var errUntested = errors.New("the port cannot be tested")

// connect returns nil if one of the addresses accepts a connection.
func (d *Doctor) connect(ctx context.Context, addrs []string) error {
	failure := errUntested
	for _, addr := range addrs {
		addr = withoutScheme(addr)
		if addr == "" || strings.HasPrefix(addr, "unix:") || strings.Contains(addr, "/") {
			continue
		}
		conn, err := (&net.Dialer{Timeout: 3 * peercall.Unit(d.host.ElectionTimeout) / 2}).DialContext(ctx, "tcp", addr)
		failure = err
		if err == nil {
			return conn.Close()
		}
		lookup, isLookup := errors.AsType[*net.DNSError](err)
		isSlowLookup := isLookup && lookup.IsTimeout
		if isSlowLookup || posix.LacksDescriptors(err) || posix.IsError(err, syscall.EADDRNOTAVAIL) {
			return errUntested
		}
	}
	return failure
}

// port is one of the ports of a member. kind is that of the finding if it is closed.
type port struct{ name, kind string }

var (
	peerPort   = port{name: "peer", kind: kinds.PeerPort}
	clientPort = port{name: "client", kind: kinds.ClientPort}
	gossipPort = port{name: "gossip", kind: kinds.GossipPort}
)

func (d *Doctor) closed(member string, port port, err error) kv.Finding {
	problem := fmt.Sprintf("%s runs, but %s cannot connect to its %s port", member, d.host.Name, port.name)
	f := kv.NewFinding(port.kind, member, problem, d.portAdvice(member, port, err))
	diagnosis.AddEvidence(&f, "%s", describeFailure(err))
	if port == clientPort && posix.IsError(err, syscall.ECONNREFUSED) {
		f.Cause = cause.Refused
	}
	return f
}

// compareSource adds that m connects from another IP address than the one that was dialed.
// That reveals an outdated address or DNS record.
func (d *Doctor) compareSource(f *kv.Finding, m kv.Member, err error) {
	if d.host.Transport == nil {
		return
	}
	source := d.host.Transport.SourceOf(uint64(m.ID))
	failure, ok := errors.AsType[*net.OpError](err)
	if !ok || !source.IsValid() || source.IsLoopback() {
		return
	}
	if dialed, ok := failure.Addr.(*net.TCPAddr); ok && dialed.AddrPort().Addr().Unmap() != source {
		diagnosis.AddEvidence(f, "on %s, the peer address of %s leads to %v, but it connects from %v",
			d.host.Name, m.Name, dialed.IP, source)
		diagnosis.Advise(f, fmt.Sprintf("if %s is not at %v, update its DNS record, its peer address (--peer-advertise of %[1]s), "+
			"or /etc/hosts of %[3]s; otherwise check the firewall, its NAT rules and the routes", m.Name, dialed.IP, d.host.Name))
	}
}

// ofName looks up the peer address of a connected member. The transport remembers its last answer,
// so an outage of the name servers would stay hidden until a restart.
func (p *ports) ofName(ctx context.Context, addr string, lookup func(context.Context, string) ([]string, error)) []kv.Finding {
	host := hostOf(addr)
	if !isRemote(addr) || net.ParseIP(host) != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, interval)
	defer cancel()
	_, err := lookup(ctx, host)
	if err == nil {
		return nil
	}
	self := p.host.Name
	return []kv.Finding{kv.NewFinding(kinds.Resolver, self,
		fmt.Sprintf("the DNS lookups of %s for other members fail or are slow (%v)", self, err),
		resolverAdvice(self)+"; do it before a member restarts")}
}

// ofUnusedAddrs tests the peer addresses of a member that is connected at another address. That
// is normal behind NAT. It can also be a former address, which this member forgets at a restart.
func (p *ports) ofUnusedAddrs(ctx context.Context, m kv.Member, used string) []kv.Finding {
	if p.host.HasPeerList { // each member can have its own list
		return nil
	}
	err := p.connect(ctx, m.PeerAddrs)
	if !isClosedPort(err) {
		return nil
	}
	return []kv.Finding{kv.NewFinding(kinds.UnusedAddress, m.Name,
		fmt.Sprintf("%s advertises a peer address that %s cannot reach (%v), so it uses %s", m.Name, p.host.Name, err, used),
		"unless NAT is the reason, correct --peer-advertise of "+m.Name+" before a member restarts")}
}

func resolverAdvice(member string) string {
	return "check the name servers of " + member + ", and the DNS records of the members"
}

// ofPresent tests one port of a connected member.
func (p *ports) ofPresent(ctx context.Context, m kv.Member, port port, addrs ...string) []kv.Finding {
	err := p.connect(ctx, addrs)
	if err == nil {
		p.opened.Store(port, true)
		return nil
	}
	if _, expected := p.opened.Load(port); !expected || !isClosedPort(err) {
		return nil
	}
	f := p.closed(m.Name, port, err)
	if os.IsTimeout(err) {
		p.explainPartialLoss(ctx, &f, addrs)
	}
	return []kv.Finding{f}
}

// explainPartialLoss corrects the finding of a timeout if other connections to the port succeed.
// A bond or a route with several paths selects one path for each connection.
func (p *ports) explainPartialLoss(ctx context.Context, f *kv.Finding, addrs []string) {
	const attempts = 8
	var succeeded atomic.Int32
	var group sync.WaitGroup
	for range attempts {
		group.Go(func() {
			if p.connect(ctx, addrs) == nil {
				succeeded.Add(1)
			}
		})
	}
	group.Wait()
	if n := succeeded.Load(); n > 0 {
		diagnosis.AddEvidence(f, "%d of %d further connections succeed, so the port is open, and the network loses packets", n, attempts)
		f.Next = lossAdvice + ", and the rate limits of the firewall"
	}
}

// ofClientPort tests the client port of a connected member. The loopback address of another machine
// cannot be tested. It is taken as intended unless other voters serve the network.
func (p *ports) ofClientPort(ctx context.Context, m kv.Member, members []kv.Member) []kv.Finding {
	if !onlyLoopback(m.ClientAddrs) || onlyLoopback(m.PeerAddrs) {
		found := p.ofPresent(ctx, m, clientPort, m.ClientAddrs...)
		if len(found) > 0 && !sharesHost(m.ClientAddrs, m.PeerAddrs) {
			diagnosis.AddEvidence(&found[0], "it advertises another host to clients than to members")
			found[0].Next = "correct --client-advertise of " + m.Name +
				"; if it is right, check its DNS record and route, and open this port in the firewall"
		}
		return found
	}
	servesNetwork := func(other kv.Member) bool { return !other.Learner && slices.ContainsFunc(other.ClientAddrs, isRemote) }
	if m.Learner || !slices.ContainsFunc(members, servesNetwork) {
		return nil
	}
	return []kv.Finding{kv.NewFinding(kinds.ClientPort, m.Name,
		fmt.Sprintf("%s advertises the client address %s, which other machines cannot reach", m.Name, m.ClientAddrs[0]),
		"restart it with a client address of its network")}
}

// explainListeners adds the listen addresses of m to a finding about its client port.
func explainListeners(f *kv.Finding, m kv.Member, listensAt []string) {
	diagnosis.AddEvidence(f, "it listens at %s", strings.Join(listensAt, " and "))
	isAdvertised := func(listener string) bool {
		host, port, _ := net.SplitHostPort(withoutScheme(listener))
		return slices.ContainsFunc(m.ClientAddrs, func(addr string) bool {
			coversHost := net.ParseIP(host).IsUnspecified() || host == hostOf(addr)
			return coversHost && strings.HasSuffix(addr, ":"+port)
		})
	}
	isRightAddress := sharesHost(m.ClientAddrs, m.PeerAddrs) && slices.ContainsFunc(listensAt, isAdvertised)
	if isRightAddress && f.Cause == cause.Refused {
		f.Next = "a firewall or NAT rule rejects the connections: open this port, and check its rate limits and port mappings"
	}
}

// hostOf returns "" for an invalid address.
func hostOf(addr string) string {
	host, _, _ := net.SplitHostPort(withoutScheme(addr))
	return host
}

func sharesHost(addrs, others []string) bool {
	return slices.ContainsFunc(addrs, func(addr string) bool {
		return slices.ContainsFunc(others, func(other string) bool { return hostOf(other) == hostOf(addr) })
	})
}

func onlyLoopback(addrs []string) bool {
	return len(addrs) > 0 && !slices.ContainsFunc(addrs, isRemote)
}

// isRemote reports whether addr is a TCP address that another machine could connect to.
func isRemote(addr string) bool {
	host, _, err := net.SplitHostPort(withoutScheme(addr))
	return err == nil && host != "unix" && host != "localhost" && !net.ParseIP(host).IsLoopback()
}

func withoutScheme(addr string) string {
	return strings.TrimPrefix(strings.TrimPrefix(addr, "http://"), "https://")
}

// isClosedPort reports whether a result of connect shows a port that accepts no connection.
func isClosedPort(err error) bool { return err != nil && !errors.Is(err, errUntested) }

// ofAbsent tests the ports of a disconnected member to find the cause, such as a firewall or a
// paused process. It returns nil if the member has simply stopped.
func (p *ports) ofAbsent(ctx context.Context, m kv.Member) []kv.Finding {
	switch err := p.connect(ctx, p.host.Peers.Addrs(m)); {
	case err == nil && p.leads() && p.host.Reports.IsSilent(ctx, m):
		// A paused process would accept connections at its client port too.
		_, wasOpen := p.opened.Load(clientPort)
		isTestable := wasOpen && onlyLoopback(m.ClientAddrs) == onlyLoopback(m.PeerAddrs)
		if isTestable && posix.IsError(p.connect(ctx, m.ClientAddrs), syscall.ECONNREFUSED) {
			return []kv.Finding{kv.NewFinding(kinds.Unresponsive, m.Name,
				"another program seems to hold the peer port of "+m.Name+": it accepts connections and does not answer, and the client port is closed",
				"stop the program that listens on this port ('ss -ltnp'), and start "+m.Name+" again")}
		}
		return []kv.Finding{p.ofSilent(ctx, m)}
	case p.host.Reports.HasFailed(m.ID): // a start that hangs has opened only the client port
	case isClosedPort(err) && !p.sharesAddress(m) && p.connect(ctx, m.ClientAddrs) == nil:
		f := p.closed(m.Name, peerPort, err)
		if !p.leads() { // no majority confirms the links of this member, so it can itself be the cause
			f.Kind = kinds.Link
			f.Subject = p.host.Name
			f.Member = p.host.Name
			f.Next = "check the firewall and the link between them"
		}
		p.compareSource(&f, m, err)
		return []kv.Finding{f}
	}
	return nil
}

// ofSilent tells a process that does not run from a link that carries only small packets.
func (p *ports) ofSilent(ctx context.Context, m kv.Member) kv.Finding {
	f := kv.NewFinding(kinds.Unresponsive, m.Name, "the peer port of "+m.Name+" accepts connections, but nothing answers",
		"check whether the process of "+m.Name+" is paused or has no CPU time; if it runs, check its link for lost packets and its MTU")
	if p.receivesLargePackets(ctx, m) {
		diagnosis.AddEvidence(&f, "its machine acknowledges large packets, so the process at this port is probably paused or stuck")
		f.Next = "check whether the process of " + m.Name + " is paused or has no CPU time; if it runs, check proxies and the MTU of the way back"
	}
	return f
}

// sharesAddress reports whether m and another member advertise the same client address, for example
// that of a load balancer.
func (p *ports) sharesAddress(m kv.Member) bool {
	return slices.ContainsFunc(p.host.Machine.Members(), func(other kv.Member) bool {
		return other.ID != m.ID && slices.ContainsFunc(other.ClientAddrs, func(addr string) bool { return slices.Contains(m.ClientAddrs, addr) })
	})
}
