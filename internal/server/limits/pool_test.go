package limits

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// TestAddressesTakeTurns checks that the calls of one address do not delay another address for
// long.
func TestAddressesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewPool(1)
		r := p.TryReserve(nil, 1)
		admitted := make(chan *Reservation)
		addresses := []uint64{1, 1, 1, 1, 2}
		for _, address := range addresses {
			go func() {
				r, _ := p.Reserve(t.Context(), &Account{address: address}, 1) // the context does not end before
				admitted <- r
			}()
			synctest.Wait()
		}
		var got []uint64
		for range addresses {
			p.Release(r)
			r = <-admitted
			got = append(got, r.conn.address)
		}
		if want := []uint64{1, 2, 1, 1, 1}; !slices.Equal(got, want) || len(p.turns) > 0 {
			t.Errorf("the addresses received memory in the order %v, and %d queues remain; want %v and 0", got, len(p.turns), want)
		}
	})
}

// TestBlockedResult checks that a client is slow if it blocks one write for too long while other
// calls wait.
func TestBlockedResult(t *testing.T) {
	p, c := NewPool(1), new(Account)
	p.TryReserve(c, 1)
	p.waiting.Store(1)
	c.pendingWrite.since.Store(1)
	now := time.Now()
	for i, step := range []struct {
		writes int64
		slow   int
	}{{0, 0}, {1, 0}, {1, 1}} {
		c.writes.Store(step.writes)
		if got := len(p.slowConns(now.Add(time.Duration(i) * (stallGrace + 1)))); got != step.slow {
			t.Errorf("check %d: %d slow connections, want %d", i, got, step.slow)
		}
	}
}

// TestActiveLargeRequest checks that a client with a slow connection is not stalled while it sends
// data.
func TestActiveLargeRequest(t *testing.T) {
	p := NewPool(1 << 20)
	p.StallGrace = stallGrace
	c := new(Account)
	now := p.TryReserve(c, 1<<20).since
	p.waiting.Store(1)
	for i := range 4 {
		now = now.Add(stallGrace)
		c.largeBytes.Add(1)
		if slow := p.slowConns(now); len(slow) > 0 {
			t.Fatalf("step %d: the server closes a connection that sends data", i)
		}
	}
	if slow := p.slowConns(now.Add(stallGrace + 1)); len(slow) != 1 {
		t.Errorf("the server closes %d connections that send no data, want 1", len(slow))
	}
}
