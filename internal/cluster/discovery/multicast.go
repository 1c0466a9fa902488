package discovery

import (
	"cmp"
	"context"
	"crypto/cipher"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"
)

// Timing of beacons.
const (
	// intervalWaiting is the beacon interval of a process that has no cluster yet.
	intervalWaiting = time.Second
	// intervalInCluster is the time between a process's multicast announcements (beacons) once it
	// belongs to a cluster.
	intervalInCluster = 10 * time.Second
	// startQueries is the number of multicast queries that a process sends when it starts. It sends
	// several because packets can be lost.
	startQueries       = 3
	startQueryInterval = 150 * time.Millisecond
	// replyInterval is the minimum time between two replies to multicast queries. Replies go to the
	// whole group, so one reply serves several queries, and a forged query cannot aim replies at a
	// victim.
	replyInterval = 100 * time.Millisecond
	// foreignReplyInterval replaces replyInterval for queries from processes that lack the cluster
	// secret.
	foreignReplyInterval = time.Second
	// interfaceCheckInterval is the minimum time between two searches for new network interfaces.
	interfaceCheckInterval = time.Second
)

// groupConn sends and receives packets of a multicast group on all network interfaces.
type groupConn interface {
	// updateInterfaces joins the multicast group on each new network interface. It reports whether
	// there was a new interface.
	updateInterfaces() bool
	send(packet []byte)
	receive(buf []byte) (n int, from netip.AddrPort, err error)
	close() error
}

type multicast struct {
	source   string
	registry *registry
	key      cipher.AEAD
	instance uint64
	open     func() (groupConn, error)

	// A value in one of these channels wakes sendLoop.
	changed                 chan struct{} // this process's announcement has changed
	queried, foreignQueried chan struct{} // a beacon requested a response
}

// multicastSources sets up discovery by multicast, once for IPv4 and once for IPv6. It returns nil
// if multicast is off or Config.BeaconKey is missing. A [Scan] needs no BeaconKey.
func multicastSources(d *Discovery) ([]source, error) {
	cfg := d.cfg.Multicast
	scanning := d.cfg.Self == nil
	lacksKey := d.cfg.BeaconKey == nil && !scanning
	if cfg.Off || lacksKey {
		return nil, nil
	}
	port := cmp.Or(cfg.Port, DefaultMulticastPort)
	if port < 1 || port > 65535 {
		return nil, fmt.Errorf("invalid multicast port %d: must be 1 to 65535", port)
	}
	instance := rand.Uint64()
	var out []source
	for _, v := range []struct {
		source, defaultGroup string
		group                netip.Addr
	}{
		{source: "multicast4", defaultGroup: DefaultIPv4, group: cfg.IPv4},
		{source: "multicast6", defaultGroup: DefaultIPv6, group: cfg.IPv6},
	} {
		standard, err := netip.ParseAddr(v.defaultGroup)
		if err != nil {
			return nil, err
		}
		if !v.group.IsValid() {
			v.group = standard
		}
		if !v.group.IsMulticast() || v.group.Is4() != standard.Is4() {
			return nil, fmt.Errorf("invalid multicast group %s: must be a multicast address of the same IP version as %s", v.group, standard)
		}
		group := netip.AddrPortFrom(v.group, uint16(port))
		note := func(target string, err error) { d.problems.report(v.source, target, err) }
		out = append(out, newMulticast(v.source, d, instance, func() (groupConn, error) { return openGroupConn(group, note) }))
	}
	return out, nil
}

func newMulticast(source string, d *Discovery, instance uint64, open func() (groupConn, error)) *multicast {
	m := &multicast{
		source: source, registry: d.registry, key: d.cfg.BeaconKey, instance: instance, open: open,
		changed: make(chan struct{}, 1), queried: make(chan struct{}, 1), foreignQueried: make(chan struct{}, 1),
	}
	d.registry.onSelfChange = append(d.registry.onSelfChange, func() { signal(m.changed) })
	return m
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default: // already signaled
	}
}

func (m *multicast) name() string { return m.source }

func (m *multicast) run(ctx context.Context) error {
	r, err := m.open()
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var wg sync.WaitGroup
	wg.Go(func() { stop(m.receiveLoop(r)) })
	m.sendLoop(ctx, r)
	err = r.close() // ends receiveLoop
	wg.Wait()
	return cmp.Or(context.Cause(ctx), err)
}

func (m *multicast) sendLoop(ctx context.Context, r groupConn) {
	sent := 0               // beacons since the start, or since a new interface was found
	var last time.Time      // of the last beacon
	var checkedAt time.Time // of the last search for new interfaces
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		minInterval := time.Duration(-1)
		select {
		case <-ctx.Done():
			return
		case <-m.changed:
			minInterval = replyInterval
		case <-m.queried:
			minInterval = replyInterval
		case <-m.foreignQueried:
			minInterval = foreignReplyInterval
		case <-timer.C:
		}
		if minInterval >= 0 { // respond as soon as the minimum interval since the last beacon has passed
			timer.Reset(min(time.Until(last.Add(minInterval)), time.Until(last.Add(m.interval(sent)))))
			continue
		}
		last = time.Now()
		if last.Sub(checkedAt) >= interfaceCheckInterval {
			checkedAt = last
			if r.updateInterfaces() {
				sent = 0 // new networks may have new processes: send queries again
			}
		}
		sent++
		m.sendBeacon(r, sent)
		timer.Reset(jitter(m.interval(sent)))
	}
}

// interval returns the time until this process sends its next multicast discovery packet. sent is
// the number of such packets so far.
func (m *multicast) interval(sent int) time.Duration {
	switch {
	case sent < startQueries:
		return startQueryInterval << max(sent-1, 0)
	case m.registry.waitsForCluster():
		return intervalWaiting
	}
	return intervalInCluster
}

func (m *multicast) sendBeacon(r groupConn, sent int) {
	p := beacon{kind: beaconAnnounce, instance: m.instance, cluster: m.registry.cluster}
	self, ok := m.registry.current()
	var body []byte
	if ok {
		if self.validate() != nil {
			return // receivers would reject it; the error was logged
		}
		body = self.append(nil)
	}
	if !ok {
		p.kind = beaconAnonymousQuery
	} else if sent <= startQueries {
		p.kind = beaconQuery
	}
	r.send(p.encode(m.key, body))
}

func (m *multicast) receiveLoop(r groupConn) error {
	buf := make([]byte, maxBeaconSize+1) // one byte more, to detect packets that are too long
	for {
		n, from, err := r.receive(buf)
		if err != nil {
			return err
		}
		m.handlePacket(buf[:n], from)
	}
}

func (m *multicast) handlePacket(packet []byte, from netip.AddrPort) {
	p, err := decodeBeacon(packet)
	if err != nil || p.instance == m.instance {
		return
	}
	if m.key == nil || p.cluster != m.registry.cluster {
		m.reportForeign(p, OtherCluster, from)
		m.requestResponse(p, m.foreignQueried)
		return
	}
	body, err := p.open(m.key)
	if err != nil {
		m.reportForeign(p, OtherSecret, from)
		m.requestResponse(p, m.foreignQueried)
		return
	}
	if len(body) > 0 {
		a, err := decodeAnnouncement(body)
		if err != nil || a.Cluster != p.cluster {
			return // sent by a later version in an unknown format
		}
		m.registry.observe(a, m.source, from.String(), 0)
	}
	m.requestResponse(p, m.queried)
}

// requestResponse wakes sendLoop to answer the multicast packet p. It does nothing if p is not a
// query, or if this process has nothing to announce.
func (m *multicast) requestResponse(p beacon, wake chan<- struct{}) {
	if _, announces := m.registry.current(); announces && p.kind != beaconAnnounce {
		signal(wake)
	}
}

// reportForeign records that the multicast packet p comes from a process of another cluster. It
// ignores packets from processes that only search the network with [Scan].
func (m *multicast) reportForeign(p beacon, reason ForeignReason, from netip.AddrPort) {
	if p.cluster != "" && p.kind != beaconAnonymousQuery {
		id := binary.LittleEndian.AppendUint64(nil, p.instance)
		m.registry.addForeign(ForeignProcess{Cluster: p.cluster, Reason: reason, Addr: from.String(), Source: m.source}, string(id))
	}
}
