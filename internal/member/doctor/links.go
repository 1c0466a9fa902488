package doctor

import (
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/kv"
)

// link contains the recent measurements of the connection to a peer, one per [interval].
type link struct {
	roundTrips []time.Duration
	packets    []packets
}

// checkLinks reports the links that lose packets or are slow. sent contains the packets since the
// previous call, by peer address.
func (e *ownExamination) checkLinks(peers []transport.PeerStatus, sent map[string]packets) {
	const lossPeriod = 20 * time.Second
	before := e.links
	e.links = map[uint64]link{}
	for _, p := range peers {
		l := before[p.ID]
		// The figures of a silent peer describe its absence, and not its link.
		if p.Connected && p.Silent < max(interval, e.host.ElectionTimeout) && p.RoundTrip > 0 {
			l.roundTrips = appendBounded(l.roundTrips, int(untilNoticed/interval), p.RoundTrip)
			l.packets = appendBounded(l.packets, int(lossPeriod/interval), sent[p.Addr])
			e.checkLink(e.nameOf(kv.MemberID(p.ID).String()), l)
		}
		if p.Silent < lossPeriod {
			e.links[p.ID] = l
		}
	}
}

func (e *ownExamination) checkLink(peer string, l link) {
	h := &e.host
	latest, best := l.roundTrips[len(l.roundTrips)-1], slices.Min(l.roundTrips)
	cpu, lacksCPU := e.lackOfCPU()
	switch percent := lostPercent(l.packets); {
	case percent > 0:
		e.add("slow_link", peer, "check the network between them for faulty interfaces, congestion, rate limits and the MTU",
			"the link from %s to %s loses packets: %d %% are sent again", h.Name, peer, percent)
	case latest <= max(h.ElectionTimeout/10, 100*time.Millisecond):
	case latest <= h.ElectionTimeout/5 && latest <= 10*best: // a distance that the manual allows
	case lacksCPU && latest < best+4*time.Duration(e.timerDelay.Load()): // each step of a ping can wait for the CPU
		e.add(cpu.Name, h.Name, cpu.Next, "%s: %s", h.Name, cpu.Reason)
	default:
		e.add("slow_link", peer, "check the latency and the bandwidth of the network between them; for distant members, raise election-timeout",
			"a round trip from %s to %s takes %v (recently at best %v)",
			h.Name, peer, latest.Round(time.Millisecond), best.Round(10*time.Microsecond))
	}
}

// lostPercent returns the share of retransmitted packets. It returns 0 for the occasional
// retransmissions of a healthy network, and for a single interruption.
func lostPercent(recent []packets) uint32 {
	const minPercent, minMeasurements = 3, 5
	var sum packets
	lossy := 0
	for _, p := range recent {
		sum.sent += p.sent
		sum.resent += p.resent
		if p.resent > 0 {
			lossy++
		}
	}
	percent := 100 * sum.resent / max(1, sum.sent)
	if lossy < minMeasurements || percent < minPercent {
		return 0
	}
	return percent
}

// checkDirections reports why this member cannot connect to a peer that connects to it. Only this
// member knows the error. The links of learners are not critical, and have the finding "learner".
func (e *ownExamination) checkDirections(peers []transport.PeerStatus, members []kv.Member) {
	isLearner := func(id kv.MemberID) bool {
		return slices.ContainsFunc(members, func(m kv.Member) bool { return m.ID == id && m.Learner })
	}
	if isLearner(e.host.ID) {
		return
	}
	self := e.host.Name
	reachesNone := len(peers) > 1 && !slices.ContainsFunc(peers, func(p transport.PeerStatus) bool { return p.Connected })
	for _, p := range peers {
		isOneWay := p.Inbound && !p.Connected && p.Err != nil && !isHandshakeTimeout(p.Err)
		name := e.nameOf(kv.MemberID(p.ID).String())
		if !isOneWay || name == "" || isLearner(kv.MemberID(p.ID)) {
			continue
		}
		if !reachesNone {
			e.all = append(e.all, e.closed(kv.Member{Name: name}, "peer", p.Err)...)
			continue
		}
		next := "check the firewall for outgoing connections, the routes and the peer certificate of " + self
		if errors.As(p.Err, new(*net.DNSError)) {
			next = resolverAdvice(self)
		}
		e.add("peer_port", self, next, "%s can connect to no other member, although %s connects to it (%v)", self, name, p.Err)
	}
}

// isHandshakeTimeout reports whether an open port has stayed silent, as it does with a wrong MTU.
// The finding "unresponsive" has the advice for that.
func isHandshakeTimeout(err error) bool {
	if failure, ok := errors.AsType[*net.OpError](err); ok && failure.Op == "dial" {
		return false
	}
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
}
