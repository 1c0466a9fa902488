package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

// countingNetwork counts connection attempts and can reject them.
type countingNetwork struct {
	tcpNetwork
	made   atomic.Int64
	refuse atomic.Bool
}

func (d *countingNetwork) dial(ctx context.Context, addr string) (net.Conn, error) {
	d.made.Add(1)
	if d.refuse.Load() {
		return nil, errors.New("certificate has expired")
	}
	return d.tcpNetwork.dial(ctx, addr)
}

// TestRenew renews links in both directions while messages are sent. No loss is reported,
// and the messages on each channel arrive in order and at most once.
func TestRenew(t *testing.T) {
	on := new(countingNetwork)
	var mu sync.Mutex
	last := map[[2]uint64]uint64{}
	lost := 0
	a, b := pair(t, on, func(cfg *Config, r *testHandler) {
		// On a busy machine, the senders delay pings and handshakes by seconds.
		cfg.PeerTimeout, cfg.HandshakeTimeout = time.Minute, time.Minute
		r.receive = func(from uint64, ch Channel, payload []byte) {
			n := binary.LittleEndian.Uint64(payload)
			mu.Lock()
			defer mu.Unlock()
			key := [2]uint64{from, uint64(ch)}
			if n <= last[key] {
				t.Errorf("received %d after %d from %d on %s", n, last[key], from, ch)
			}
			lost += int(n - last[key] - 1)
			last[key] = n
		}
	})
	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	var sent [3][channels]uint64
	for _, from := range []*node{a, b} {
		for ch := range Channel(channels) {
			wg.Go(func() {
				me, to := from.cfg.ID, 3-from.cfg.ID
				for n := uint64(1); ctx.Err() == nil; n++ {
					for !from.Send(to, ch, binary.LittleEndian.AppendUint64(make([]byte, 0, 1000), n)[:1000]) {
						time.Sleep(time.Millisecond) // the queue is full
					}
					sent[me][ch] = n
					if n%4 == 0 {
						time.Sleep(time.Millisecond)
					}
				}
			})
		}
	}
	for range 10 {
		before := on.made.Load()
		a.Renew()
		b.Renew()
		poll.Until(t, "new links", func() bool { return on.made.Load() >= before+2*channels })
	}
	stop()
	wg.Wait()
	arrived := func(me uint64, ch Channel) bool {
		mu.Lock()
		defer mu.Unlock()
		return last[[2]uint64{me, uint64(ch)}] == sent[me][ch]
	}
	for _, from := range []*node{a, b} {
		me := from.cfg.ID
		for ch := range Channel(channels) {
			poll.Until(t, "the last message", func() bool {
				if arrived(me, ch) {
					return true
				}
				sent[me][ch]++ // the previous message may have been lost
				return from.Send(3-me, ch, binary.LittleEndian.AppendUint64(nil, sent[me][ch])) && arrived(me, ch)
			})
		}
	}
	a.noEvent(t)
	b.noEvent(t)
	t.Logf("lost %d of these messages: %v", lost, sent)
}

// If a renewal fails, the old link remains in use, and the renewal is repeated.
func TestRenewFails(t *testing.T) {
	need.Long(t)
	on := new(countingNetwork)
	var got atomic.Int64
	a, b := pair(t, on, func(_ *Config, r *testHandler) {
		r.receive = func(uint64, Channel, []byte) { got.Add(1) }
	})
	on.refuse.Store(true)
	before := on.made.Load()
	a.Renew()
	poll.Until(t, "attempts", func() bool { return on.made.Load() >= before+2*channels })
	if !a.Send(2, Append, []byte("still")) {
		t.Error("the old link was closed")
	}
	poll.Until(t, "a message on the old link", func() bool { return got.Load() == 1 })
	on.refuse.Store(false)
	old := (*a.peers.Load())[2].link.Load()
	poll.Until(t, "the new link", func() bool { l := (*a.peers.Load())[2].link.Load(); return l != nil && l != old })
	poll.Until(t, "a message on the new link", func() bool { a.Send(2, Append, []byte("new")); return got.Load() > 1 })
	a.noEvent(t)
	b.noEvent(t)
}

// A peer that stops during a renewal is reported as lost, and as connected after its
// restart.
func TestRenewWithStoppedPeer(t *testing.T) {
	on := new(countingNetwork)
	a, b := pair(t, on, nil)
	for range 5 {
		a.Renew()
		b.stop()
		a.waitEvent(t, false, 2)
		b = start(t, on, 2, nil)
		b.SetPeer(1, a.addr)
		a.SetPeer(2, b.addr)
		a.waitEvent(t, true, 2)
		b.waitEvent(t, true, 1)
	}
}

func TestRenewedLinkCountsSentBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _ := pair(t, newMemory(), nil)
		old := (*a.peers.Load())[2].link.Load()
		a.Renew()
		<-old.closed
		const size = 10_000
		before := a.Peers()[0].Sent
		if !a.Send(2, Append, make([]byte, size)) {
			t.Fatal("the message was dropped")
		}
		synctest.Wait()
		if counted := a.Peers()[0].Sent - before; counted < size {
			t.Errorf("Sent increased by %d after a message of %d bytes", counted, size)
		}
	})
}

func TestOldLinkSurvivesSlowRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		on := newMemory()
		a, b := pair(t, on, nil)
		a.SetPeer(2, b.addr, "second", "third", "fourth")
		on.mu.Lock()
		on.cut = true // each new connection hangs until its timeout
		on.mu.Unlock()
		a.Renew()
		time.Sleep(time.Minute)
		a.noEvent(t)
		b.noEvent(t)
	})
}
