package simulator

import "time"

// maxMembers is the maximum number of members in a run, including removed ones.
const maxMembers = 16

// The channels between two members, numbered as in package transport. Messages keep their order
// only within one channel.
const (
	channelControl = iota
	channelAppend
	channelBulk
	channelCount
)

// networkSettings configures the network of a run.
type networkSettings struct {
	latency                 time.Duration // mean of the random part of the latency
	minLatency              time.Duration // fixed part of the latency
	dropRate, duplicateRate float64       // probabilities per message
	slowRate                float64       // probability that a message takes up to 100 times as long
	bandwidth               float64       // bytes per second; 0 means unlimited
	queue                   int           // maximum number of messages in transit per channel
}

// link simulates a one-way connection that carries messages from one member to another.
type link struct {
	connection  uint64 // incremented by a reset, which drops all messages of the old connection
	lastArrival int64  // arrival time of the newest message
	inFlight    int
	// The link drops messages larger than maxBytes; 0 means no limit. If link.blocks is set, it
	// also drops all messages after such a message, like a stuck TCP connection.
	maxBytes int
	blocks   bool
	held     [][]byte // messages that wait for the end of a cut
}

// cutMode determines what happens to messages while the network between two members is interrupted.
type cutMode uint8

const (
	cutNone  cutMode = iota
	cutDrop          // messages are dropped
	cutDelay         // messages arrive after the cut, like TCP retransmissions
)

type route struct{ from, to, channel int }

// network simulates package transport: messages arrive in order per channel, and a broken
// connection loses messages. Both sides are notified of a broken connection.
type network struct {
	loop     *eventLoop
	random   random
	settings networkSettings
	links    [maxMembers][maxMembers][channelCount]link
	cuts     [maxMembers][maxMembers]cutMode

	// This callback receives each message that arrives.
	deliver func(r route, payload []byte)
	// This callback tells a member (first argument) that it has lost its connection to a peer.
	disconnected func(at, peer int)

	// faultsUntil is the time at which the network stops dropping, duplicating and delaying
	// messages.
	faultsUntil int64
	stats       struct{ sent, lost, resets uint64 }
}

func (n *network) link(r route) *link { return &n.links[r.from][r.to][r.channel] }

func (n *network) hasFaults() bool { return n.loop.now < n.faultsUntil }

// send sends a message. It returns false if the transport reports a failure, for example because
// its queue is full.
func (n *network) send(r route, payload []byte) bool {
	l := n.link(r)
	n.stats.sent++
	if l.inFlight >= n.settings.queue {
		n.stats.lost++
		return false
	}
	if n.hasFaults() && n.random.chance(n.settings.dropRate) {
		n.stats.lost++
		return n.random.chance(0.5) // the sender does not notice every loss
	}
	n.transmit(r, payload)
	if n.hasFaults() && n.random.chance(n.settings.duplicateRate) {
		n.transmit(r, payload)
	}
	return true
}

func (n *network) transmit(r route, payload []byte) {
	l := n.link(r)
	tooLarge := l.maxBytes != 0 && len(payload) > l.maxBytes
	if tooLarge && l.blocks {
		l.maxBytes = 1
	}
	if tooLarge || n.cuts[r.from][r.to] == cutDrop || len(l.held) >= n.settings.queue {
		n.stats.lost++
		return
	}
	delay := n.settings.minLatency + n.random.exponential(n.settings.latency)
	if n.hasFaults() && n.random.chance(n.settings.slowRate) {
		// Make this message up to 100 times slower, without delaying it past the time at which
		// fault injection ends. Later messages on the same channel wait behind it.
		delay = max(delay, min(100*delay, time.Duration(n.faultsUntil-n.loop.now)))
	}
	if n.settings.bandwidth > 0 {
		delay += time.Duration(float64(len(payload)) / n.settings.bandwidth * 1e9)
	}
	l.lastArrival = max(l.lastArrival, n.loop.now+int64(delay))
	l.inFlight++
	epoch := l.connection
	n.loop.at(l.lastArrival, func() { n.arrive(r, epoch, payload) })
}

func (n *network) arrive(r route, epoch uint64, payload []byte) {
	l := n.link(r)
	if l.connection != epoch {
		return // the connection broke while the message was in transit
	}
	l.inFlight--
	switch mode := n.cuts[r.from][r.to]; {
	case mode == cutDrop:
		n.stats.lost++
	case mode == cutDelay || len(l.held) > 0: // after the messages that already wait
		l.held = append(l.held, payload)
	default:
		n.deliver(r, payload)
	}
}

// cut interrupts the traffic from one member to another.
func (n *network) cut(from, to int, mode cutMode) { n.cuts[from][to] = mode }

// heal restores the traffic from one member to another after a call of cut. Messages that were held
// back in the meantime arrive in order, before all newer messages.
func (n *network) heal(from, to int) {
	if n.cuts[from][to] == cutNone {
		return
	}
	n.cuts[from][to] = cutNone
	for ch := range channelCount {
		r := route{from, to, ch}
		if l := n.link(r); len(l.held) > 0 {
			epoch := l.connection
			n.loop.after(n.settings.minLatency+n.random.exponential(n.settings.latency), func() { n.deliverHeld(r, epoch) })
		}
	}
}

// deliverHeld delivers the messages that were held back during a network partition. It does nothing
// if the connection has failed again in the meantime.
func (n *network) deliverHeld(r route, epoch uint64) {
	l := n.link(r)
	if l.connection != epoch || n.cuts[r.from][r.to] != cutNone {
		return
	}
	held := l.held
	l.held = nil
	for _, payload := range held {
		n.deliver(r, payload)
	}
}

// reset breaks the connections between a and b. Messages in transit are lost. Both sides are
// notified, as by a TCP reset, unless the traffic between them is cut.
func (n *network) reset(a, b int) {
	n.stats.resets++
	n.closeConnection(a, b)
	n.closeConnection(b, a)
	for _, side := range [...][2]int{{a, b}, {b, a}} {
		at, peer := side[0], side[1]
		if n.cuts[peer][at] == cutNone {
			n.loop.after(n.settings.minLatency+n.random.exponential(n.settings.latency), func() { n.disconnected(at, peer) })
		}
	}
}

func (n *network) closeConnection(from, to int) {
	for ch := range channelCount {
		l := &n.links[from][to][ch]
		l.connection++
		l.inFlight, l.held, l.lastArrival = 0, nil, 0
	}
}

// closeAll breaks all connections of a member. If the argument notify is true, the other members
// detect this at once, as they do when a process is killed. If it is false, they are not notified,
// as after a power failure.
func (n *network) closeAll(number int, notify bool) {
	for peer := range maxMembers {
		if peer == number {
			continue
		}
		n.closeConnection(number, peer)
		n.closeConnection(peer, number)
		if notify && n.cuts[number][peer] == cutNone {
			n.loop.after(n.settings.minLatency+n.random.exponential(n.settings.latency), func() { n.disconnected(peer, number) })
		}
	}
}
