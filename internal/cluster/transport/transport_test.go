package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

type message struct {
	from    uint64
	ch      Channel
	payload []byte
}

func TestMessagesArriveInOrder(t *testing.T) {
	const each = 2000
	got := make(chan message, 3*each)
	a, _ := pair(t, tcpNetwork{}, func(_ *Config, r *testHandler) {
		r.receive = func(from uint64, ch Channel, p []byte) { got <- message{from, ch, p} }
	})
	for i := range each {
		for ch := range Channel(channels) {
			// sizes around every threshold
			size := 8 + i%100
			switch i % 50 {
			case 1:
				size = maxCopied + i%2
			case 2:
				size = maxSlab + i
			}
			p := make([]byte, size)
			binary.LittleEndian.PutUint64(p, uint64(i))
			p[size-1] ^= byte(i)
			for !a.Send(2, ch, p) {
				time.Sleep(time.Millisecond) // the queue is full
			}
		}
	}
	var next [channels]uint64
	for range 3 * each {
		m := <-got
		i := next[m.ch]
		last := m.payload[len(m.payload)-1]
		if len(m.payload) == 8 {
			last ^= byte(0)
		}
		if m.from != 1 || binary.LittleEndian.Uint64(m.payload)&^(0xff<<56) != i || len(m.payload) > 8 && last != byte(i) {
			t.Fatalf("channel %v: got message %x… from %d, want number %d", m.ch, m.payload[:8], m.from, i)
		}
		next[m.ch]++
	}
}

func TestHandlerOwnsPayloads(t *testing.T) {
	const n = 5000
	got := make(chan []byte, n)
	a, _ := pair(t, tcpNetwork{}, func(_ *Config, r *testHandler) {
		r.receive = func(_ uint64, _ Channel, p []byte) { got <- p }
	})
	want := func(i int) string { return strings.Repeat(string(rune('a'+i%26)), 1+i%300) }
	for i := range n {
		if !a.Send(2, Append, []byte(want(i))) {
			t.Fatal("the queue is full")
		}
	}
	kept := make([][]byte, n)
	for i := range kept {
		kept[i] = <-got
		_ = append(kept[i], "overwrites no neighbour"...)
	}
	for i, p := range kept {
		if string(p) != want(i) {
			t.Fatalf("payload %d changed to %q", i, p)
		}
	}
}

func TestSendRejectsInvalidMessages(t *testing.T) {
	a := start(t, tcpNetwork{}, 1, func(c *Config, _ *testHandler) { c.MaxMessage = 100 })
	if a.Send(2, Control, nil) {
		t.Error("Send accepted an unknown peer")
	}
	a.SetPeer(2, "127.0.0.1:1")
	if a.Send(2, Control, nil) {
		t.Error("Send accepted a message without a connection")
	}
	b := start(t, tcpNetwork{}, 3, nil)
	a.SetPeer(3, b.addr)
	a.waitEvent(t, true, 3)
	if a.Send(3, Control, make([]byte, 101)) {
		t.Error("Send accepted more than MaxMessage bytes")
	}
	if a.Send(3, 3, nil) {
		t.Error("Send accepted an invalid channel")
	}
	if !a.Send(3, Bulk, make([]byte, 100)) {
		t.Error("Send rejected a valid message")
	}
	peers := a.Peers()
	if len(peers) != 2 || peers[0].ID != 2 || peers[0].Connected || peers[0].Dropped != 1 || peers[0].DroppedControl != 1 || !peers[1].Connected {
		t.Errorf("Peers = %+v", peers)
	}
}

func TestQueueLimit(t *testing.T) {
	hold := make(chan struct{})
	var received atomic.Int64
	a, _ := pair(t, tcpNetwork{}, func(c *Config, r *testHandler) {
		c.QueueBytes = 1 << 20
		r.receive = func(_ uint64, ch Channel, p []byte) {
			if ch == Append {
				<-hold
			}
			received.Add(1)
		}
	})
	payload := make([]byte, 100<<10)
	sent := int64(0)
	for full := 0; full < 100; {
		if a.Send(2, Append, payload) {
			sent++
			full = 0
			continue
		}
		full++
		if q := a.Peers()[0].Queued[Append]; q > 1<<20 {
			t.Fatalf("%d bytes are queued, limit 1 MiB", q)
		}
		time.Sleep(100 * time.Microsecond)
	}
	if !a.Send(2, Control, []byte("heartbeat")) {
		t.Error("a full Append queue blocks Control")
	}
	for received.Load() == 0 { // Control messages do not wait for Append
		time.Sleep(time.Millisecond)
	}
	close(hold)
	for received.Load() != sent+1 {
		time.Sleep(time.Millisecond)
	}
	for a.Peers()[0].Queued[Append] != 0 { // received messages may not be counted as written yet
		time.Sleep(time.Millisecond)
	}
	if !a.Send(2, Append, make([]byte, 2<<20)) {
		t.Error("an empty queue must accept a message that exceeds QueueBytes")
	}
}

// Raft has up to 16 MiB of entries in flight. If the queue dropped a message behind them, Raft
// would send them all again.
func TestLargestMessageFitsBehindEntriesInFlight(t *testing.T) {
	cfg := Config{}.withDefaults()
	q := newSendQueue(cfg.queueBytes(Append), nil)
	payload := make([]byte, cfg.MaxMessage)
	for _, size := range []int{16 << 20, cfg.MaxMessage, 100} {
		if !q.put(kindMessage, payload[:size]) {
			t.Errorf("a message of %d bytes was dropped", size)
		}
	}
}

func TestPeerDownIsReportedOnce(t *testing.T) {
	patient := func(c *Config, _ *testHandler) { c.PeerTimeout = time.Hour } // no loss by timeout
	a, b := pair(t, tcpNetwork{}, patient)
	for range 10 {
		b.stop() // closes the connections like the end of the process
		a.waitEvent(t, false, 2)
		for len(*a.peers.Load()) != 1 || a.inbounds() != 0 {
			time.Sleep(time.Millisecond)
		}
		a.noEvent(t)
		b = start(t, tcpNetwork{}, 2, patient)
		b.SetPeer(1, a.addr)
		a.SetPeer(2, b.addr)
		a.waitEvent(t, true, 2)
		b.waitEvent(t, true, 1)
	}
	a.noEvent(t)
}

// inbounds returns the number of inbound links.
func (t *Transport) inbounds() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.inbound)
}

func TestRejectReasons(t *testing.T) {
	type side struct {
		id, cluster uint64
	}
	for name, c := range map[string]struct {
		target  side
		lookFor uint64
		removed bool
		reason  RejectReason
		text    string
	}{
		"cluster":   {target: side{2, 0xdd}, lookFor: 2, reason: WrongCluster, text: "belongs to cluster dd, but this member to cluster c1"},
		"member":    {target: side{0x77, cluster}, lookFor: 2, reason: WrongMember, text: "is member 77, not 2"},
		"self":      {target: side{1, cluster}, lookFor: 2, reason: Self, text: "is the address of this member"},
		"nocluster": {target: side{2, 0}, lookFor: 2, reason: NoCluster, text: "has not joined a cluster"},
		"removed":   {target: side{2, cluster}, lookFor: 2, removed: true, reason: Removed, text: "it was removed from the cluster"},
	} {
		t.Run(name, func(t *testing.T) {
			a := start(t, tcpNetwork{}, 1, nil)
			b := start(t, tcpNetwork{}, c.target.id, func(cfg *Config, _ *testHandler) { cfg.Cluster = c.target.cluster })
			if c.removed {
				b.SetPeer(1) // with an address, b could open a link, and a would report its loss
				b.RemovePeer(1)
			}
			a.SetPeer(c.lookFor, b.addr)
			var refused *RejectedError
			for !errors.As(a.Peers()[0].Err, &refused) {
				time.Sleep(time.Millisecond)
			}
			if refused.Reason != c.reason || !strings.Contains(refused.Error(), c.text) || !strings.Contains(refused.Error(), b.addr) {
				t.Errorf("got %v: %v", refused.Reason, refused)
			}
			a.noEvent(t)
		})
	}
}

// The dialing side checks the welcome again, even if the other side has accepted the
// connection.
func TestDialerChecksWelcome(t *testing.T) {
	h := hello{cluster: 1, from: 2, to: 3}
	for _, c := range []struct {
		w    welcome
		want RejectReason
	}{
		{welcome{version: 1, cluster: 1, id: 3}, 0},
		{welcome{version: 1, cluster: 9, id: 3}, WrongCluster},
		{welcome{version: 1, cluster: 1, id: 2}, Self},
		{welcome{version: 1, cluster: 1, id: 4}, WrongMember},
		{welcome{version: 2, cluster: 1, id: 3}, UnknownVersion},
		{welcome{version: 1, cluster: 1, id: 3, reason: Busy}, Busy},
	} {
		err := checkWelcome("x", h, c.w)
		var refused *RejectedError
		if errors.As(err, &refused) != (c.want != 0) || c.want != 0 && refused.Reason != c.want {
			t.Errorf("%+v: got %v, want reason %v", c.w, err, c.want)
		}
	}
}

// A pod of a copy can get the previous IP address of a pod of the original. Older programs have no
// scope.
func TestScopes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			from, to string
			want     RejectReason
		}{{"prod", "prod", 0}, {"", "prod", 0}, {"prod", "", 0}, {"drill", "prod", OtherScope}} {
			mem := newMemory()
			a := start(t, mem, 1, func(cfg *Config, _ *testHandler) { cfg.Scope = c.from })
			b := start(t, mem, 2, func(cfg *Config, h *testHandler) {
				cfg.Scope = c.to
				h.call = func(string, []byte) ([]byte, error) { return nil, nil }
			})
			a.SetPeer(2, b.addr)
			_, callErr := a.Call(t.Context(), b.addr, nil)
			synctest.Wait()
			for _, err := range []error{callErr, a.Peers()[0].Err} {
				rejected, _ := errors.AsType[*RejectedError](err)
				if c.want == 0 && err != nil || c.want != 0 && (rejected == nil || rejected.Reason != c.want) {
					t.Errorf("from %q to %q: got %v, want the reason %v", c.from, c.to, err, c.want)
				}
			}
		}
	})
}

func TestUnknownVersionIsRejected(t *testing.T) {
	a := start(t, tcpNetwork{}, 1, nil)
	conn, err := net.Dial("tcp", a.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := conn.Write([]byte("cncd\xff\x00\x00\x00")); err != nil {
		t.Fatal(err)
	}
	w, err := readWelcome(conn)
	if err != nil || w.version != version || w.reason != UnknownVersion {
		t.Fatalf("got welcome %+v, %v", w, err)
	}
}

func TestSetCluster(t *testing.T) {
	none := func(c *Config, _ *testHandler) { c.Cluster = 0 }
	a, b := start(t, tcpNetwork{}, 1, none), start(t, tcpNetwork{}, 2, none)
	a.SetPeer(2, b.addr)
	b.SetPeer(1, a.addr)
	b.SetCluster(cluster)
	a.SetCluster(cluster)
	a.waitEvent(t, true, 2)
	b.waitEvent(t, true, 1)
}

func TestRemovePeerDoesNotReportLoss(t *testing.T) {
	a, b := pair(t, tcpNetwork{}, nil)
	a.RemovePeer(2)
	b.waitEvent(t, false, 1)
	for a.inbounds() != 0 {
		time.Sleep(time.Millisecond)
	}
	a.noEvent(t)
	if a.Send(2, Control, nil) || len(a.Peers()) != 0 {
		t.Error("a removed peer still exists")
	}
	a.SetPeer(2, b.addr)
	b.SetPeer(1, a.addr, a.addr)
	a.waitEvent(t, true, 2)
	b.waitEvent(t, true, 1)
}

// While a message of an old link is being delivered, the restarted peer sends another
// message. It must be delivered second.
func TestNewLinkWaitsForOldMessages(t *testing.T) {
	hold := make(chan struct{})
	got := make(chan string, 10)
	a := start(t, tcpNetwork{}, 1, func(_ *Config, r *testHandler) {
		r.receive = func(_ uint64, _ Channel, p []byte) {
			if string(p) == "old" {
				got <- "old begins"
				<-hold
			}
			got <- string(p)
		}
	})
	b := start(t, tcpNetwork{}, 2, nil)
	b.SetPeer(1, a.addr)
	b.waitEvent(t, true, 1)
	b.Send(1, Append, []byte("old"))
	if s := <-got; s != "old begins" {
		t.Fatal(s)
	}
	b.stop()
	b = start(t, tcpNetwork{}, 2, nil)
	b.SetPeer(1, a.addr)
	b.waitEvent(t, true, 1)
	if !b.Send(1, Append, []byte("new")) {
		t.Fatal("not sent")
	}
	select {
	case s := <-got:
		t.Fatalf("%q was delivered before the old message was complete", s)
	case <-time.After(50 * time.Millisecond):
	}
	close(hold)
	if x, y := <-got, <-got; x != "old" || y != "new" {
		t.Errorf("got %q, then %q", x, y)
	}
}

// Only the link from b to a is lost. Member a reports the loss and then that b is
// connected.
func TestLossInOneDirection(t *testing.T) {
	a, b := pair(t, tcpNetwork{}, nil)
	a.waitForFirstFrame(t)
	b.SetPeer(1) // prevents that b reconnects before a has detected the loss
	p := (*b.peers.Load())[1]
	p.link.Load().conns[Append].Close()
	a.waitEvent(t, false, 2)
	a.waitEvent(t, true, 2)
	b.waitEvent(t, false, 1)
	b.SetPeer(1, a.addr)
	b.waitEvent(t, true, 1)
}

// The peer restarts without closing its connections. The new process could be a copy, so it
// connects when the old link has timed out.
func TestPeerRestartIsDetected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := newMemory()
		a, b := pair(t, mem, nil)
		mem.disconnect()
		b.stop() // otherwise the old process would reconnect
		a.noEvent(t)
		mem.reconnect()
		c := start(t, mem, 2, nil)
		a.SetPeer(2, c.addr)
		began := time.Now()
		c.SetPeer(1, a.addr)
		if e := a.waitEvent(t, false, 2); e.at.Sub(began) > a.cfg.PeerTimeout {
			t.Errorf("loss reported after %v", e.at.Sub(began))
		}
		a.waitEvent(t, true, 2)
		if e := c.waitEvent(t, true, 1); e.at.Sub(began) > a.cfg.PeerTimeout+2*lastRetry {
			t.Errorf("the new process has connected after %v", e.at.Sub(began))
		}
		synctest.Wait()
		a.noEvent(t)
		c.noEvent(t)
		c.stop()
		a.stop()
	})
}

func TestPeerTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := newMemory()
		a, b := pair(t, mem, nil)
		time.Sleep(time.Hour) // an idle link is not lost
		a.noEvent(t)
		b.noEvent(t)
		if d := a.Peers()[0].RoundTrip; d < 0 || d > time.Millisecond {
			t.Errorf("RoundTrip = %v", d)
		}
		if d := a.Peers()[0].Silent; d > time.Second {
			t.Errorf("Silent = %v for a connected peer", d)
		}
		cut := time.Now()
		mem.disconnect()
		for _, e := range []event{a.waitEvent(t, false, 2), b.waitEvent(t, false, 1)} {
			// the last response is at most one ping interval old, and deadlines are set up to an
			// eighth early
			if d := e.at.Sub(cut); d < 2*time.Second || d > 3500*time.Millisecond {
				t.Errorf("loss reported after %v", d)
			}
		}
		time.Sleep(10 * time.Second)
		if d := time.Since(cut) - a.Peers()[0].Silent; d < -time.Second || d > 0 {
			t.Errorf("Silent differs from the time since the loss by %v", d)
		}
		mem.reconnect()
		healed := time.Now()
		if d := a.waitEvent(t, true, 2).at.Sub(healed); d > 2500*time.Millisecond {
			t.Errorf("reconnected after %v", d)
		}
		b.waitEvent(t, true, 1)
		a.stop()
		b.stop()
	})
}

func TestRetryIntervals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := newMemory()
		a := start(t, mem, 1, nil)
		a.SetPeer(2, "nobody")
		time.Sleep(time.Minute)
		synctest.Wait()
		mem.mu.Lock()
		dials := mem.dials
		mem.mu.Unlock()
		// three connections per attempt, with delays from 25 to 75 ms at first, and up to 1 s ± 50
		// % later
		if n := len(dials) / channels; n < 45 || n > 130 {
			t.Errorf("%d attempts in a minute", n)
		}
		if d := dials[channels].Sub(dials[0]); d < 25*time.Millisecond || d > 75*time.Millisecond {
			t.Errorf("second attempt after %v", d)
		}
		a.stop()
	})
}

func TestHandshakeLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := newMemory()
		a := start(t, mem, 1, nil)
		var idle []net.Conn
		for range maxHandshakes + 10 {
			c, err := mem.dial(context.Background(), a.addr)
			if err != nil {
				t.Fatal(err)
			}
			idle = append(idle, c)
		}
		synctest.Wait()
		if n := len(a.handshakes); n != maxHandshakes {
			t.Errorf("%d concurrent handshakes", n)
		}
		began := time.Now()
		for _, c := range idle {
			if _, err := c.Read(make([]byte, 1)); err != io.EOF {
				t.Errorf("Read = %v, want EOF", err)
			}
		}
		if d := time.Since(began); d != 5*time.Second {
			t.Errorf("connection closed after %v", d)
		}
		a.stop()
	})
}

func TestMaxPeersIgnoresKnownPeers(t *testing.T) {
	a := start(t, tcpNetwork{}, 1, func(c *Config, _ *testHandler) { c.MaxPeers = 1 })
	b := start(t, tcpNetwork{}, 2, nil)
	b.SetPeer(1, a.addr)
	b.waitEvent(t, true, 1)
	c := start(t, tcpNetwork{}, 3, nil)
	c.SetPeer(1, a.addr)
	var refused *RejectedError
	for !errors.As(c.Peers()[0].Err, &refused) {
		time.Sleep(time.Millisecond)
	}
	if refused.Reason != Busy {
		t.Errorf("got rejection %v, want Busy", refused)
	}
	a.SetPeer(3, c.addr)
	c.waitEvent(t, true, 1)
}

func TestDamagedFrameClosesLink(t *testing.T) {
	a, b := pair(t, tcpNetwork{}, nil)
	a.waitForFirstFrame(t)
	p := (*b.peers.Load())[1]
	if _, err := p.link.Load().conns[Bulk].Write([]byte("\x03\x00\x00\x00\x01\x00\x00\x00abcdefg")); err != nil {
		t.Fatal(err)
	}
	a.waitEvent(t, false, 2)
	b.waitEvent(t, false, 1)
	b.waitEvent(t, true, 1)
}

func TestRunEndsWithItsListener(t *testing.T) {
	l := tcpNetwork{}.listen(t)
	tr := New(Config{ID: 1, Listener: l, Dial: tcpNetwork{}.dial, Handler: newRecorder()})
	l.Close()
	if err := tr.Run(context.Background()); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Run: %v", err)
	}
}

// slowListener closes as the listeners of package net do: Accept and a second Close return before
// the first Close.
type slowListener struct {
	net.Listener
	closing        chan struct{}
	called, closed atomic.Bool
}

func (l *slowListener) Accept() (net.Conn, error) {
	<-l.closing
	return nil, net.ErrClosed
}

func (l *slowListener) Close() error {
	if l.called.Swap(true) {
		return net.ErrClosed
	}
	close(l.closing)
	time.Sleep(time.Second)
	l.closed.Store(true)
	return nil
}

// The next attempt to open a member listens on the same address at once.
func TestRunWaitsUntilTheListenerIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		l := &slowListener{closing: make(chan struct{})}
		if err := New(Config{ID: 1, Listener: l}).Run(ctx); err != nil || !l.closed.Load() {
			t.Errorf("Run has returned %v; the listener is closed: %v", err, l.closed.Load())
		}
		time.Sleep(time.Second)
	})
}
