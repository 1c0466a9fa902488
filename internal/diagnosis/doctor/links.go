package doctor

import (
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/kv"
)

// link contains the recent measurements of the connection to a peer, one per [interval].
type link struct {
	roundTrips []time.Duration
	packets    []packets
	cuts       cuts
}

// cuts contains the times at which the connections to a running peer last broke.
type cuts struct {
	count uint64
	times []time.Time
}

// period takes the current count, and returns the mean time between the last cuts. It returns 0 if
// they are rare, or if the next one is overdue.
func (c *cuts) period(count uint64, now time.Time) time.Duration {
	const minCuts, maxPeriod, tolerance = 3, 100 * time.Second, 15 * time.Second
	if count != c.count {
		c.count = count
		c.times = appendBounded(c.times, minCuts, now)
	}
	if len(c.times) < minCuts {
		return 0
	}
	last := c.times[minCuts-1]
	period := last.Sub(c.times[0]) / (minCuts - 1)
	if period > maxPeriod || now.Sub(last) > period+tolerance {
		return 0
	}
	return period
}

// checkLinks reports the links that are cut, lose packets or are slow. sent contains the packets
// since the previous call, by peer address.
func (e *ownExamination) checkLinks(peers []transport.PeerStatus, sent map[string]packets) {
	const lossPeriod = 20 * time.Second
	before := e.links
	e.links = map[uint64]link{}
	for _, p := range peers {
		l, isKnown := before[p.ID]
		if !isKnown {
			l.cuts.count = p.Cuts
		}
		name := e.nameOf(kv.MemberID(p.ID).String())
		if period := l.cuts.period(p.Cuts, time.Now()); period > 0 && p.Silent < interval {
			e.add(kinds.SlowLink, name, "find the firewall, NAT or proxy between them that ends connections; raise its timeouts, or bypass it",
				"the connections from %s to %s are cut about every %s, although both keep running (%v)",
				e.host.Name, name, kv.FormatDuration(period.Round(time.Second)), p.CutErr)
		}
		// The figures of a silent peer describe its absence, and not its link.
		if p.Connected && p.Silent < max(interval, e.host.ElectionTimeout) && p.RoundTrip > 0 {
			l.roundTrips = appendBounded(l.roundTrips, int(untilNoticed/interval), p.RoundTrip)
			l.packets = appendBounded(l.packets, int(lossPeriod/interval), sent[p.Addr])
			e.checkLink(name, l)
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
		e.add(kinds.SlowLink, peer, "check the network between them for faulty interfaces, congestion, rate limits and the MTU",
			"the link from %s to %s loses packets: %d %% are sent again", h.Name, peer, percent)
	case latest <= max(h.ElectionTimeout/10, 100*time.Millisecond):
	case latest <= h.ElectionTimeout/5 && latest <= 10*best: // a distance that the manual allows
	case lacksCPU && latest < best+4*time.Duration(e.timerDelay.Load()): // each step of a ping can wait for the CPU
		e.add(cpu.Name, h.Name, cpu.Next, "%s: %s", h.Name, cpu.Reason)
	default:
		e.add(kinds.SlowLink, peer,
			"check the latency and the bandwidth of the network between them; for distant members, raise election-timeout",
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
