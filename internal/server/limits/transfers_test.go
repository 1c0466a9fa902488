package limits

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// sharedPool is a pool whose connections each send one result, while another call waits.
type sharedPool struct {
	*Pool
	conns  []*Account
	closed []int // indexes of conns
}

func newSharedPool(conns int, size int64) *sharedPool {
	p := &sharedPool{Pool: NewPool(int64(conns) * size)}
	for range conns {
		c := new(Account)
		c.pendingWrite.since.Store(1)
		p.TryReserve(c, size)
		p.conns = append(p.conns, c)
	}
	p.waiters[new(Account)] = 1
	p.waiting.Store(1)
	return p
}

// run lets each connection send at its rate in bytes per second, and closes the slow ones.
func (p *sharedPool) run(d time.Duration, rate func(conn int) int64) {
	for range d / memoryCheckInterval {
		for _, c := range p.slowConns(time.Now()) {
			c.aborted.Store(true)
			p.releaseConn(c)
			p.closed = append(p.closed, slices.Index(p.conns, c))
		}
		time.Sleep(memoryCheckInterval)
		for i, c := range p.conns {
			c.written.Add(rate(i) / int64(time.Second/memoryCheckInterval))
		}
	}
}

func TestSlowTransfers(t *testing.T) {
	const conns, size = 64, 2 << 20
	each := func(rate int64) func(int) int64 { return func(int) int64 { return rate } }
	firstStops := func(i int) int64 { return int64(min(i, 1)) * 10_000 }
	firstPings := func(i int) int64 { return max(firstStops(i), 40) }
	for _, c := range []struct {
		name  string
		rate  func(conn int) int64
		after time.Duration
		want  int
	}{
		{"a shared link", each(10_000), 100 * time.Second, 0},
		{"a pause on a busy link", firstStops, maxPause - time.Second, 0},
		{"a stop on a busy link", firstStops, maxPause + time.Second, 1},
		{"only pings on a busy link", firstPings, maxPause + time.Second, 1},
		{"all trickle", each(1000), 3*stallGrace + time.Second, 3},
		{"all pause", each(0), stoppedGrace, 2},
		{"all stop", each(0), stoppedGrace + stallGrace, conns},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := newSharedPool(conns, size)
			p.run(c.after, c.rate)
			if len(p.closed) != c.want {
				t.Errorf("%s: %d connections were closed after %v, want %d", c.name, len(p.closed), c.after, c.want)
			}
		})
	}
}

func TestSlowestTransferIsClosedFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newSharedPool(4, 2<<20)
		p.run(2*stallGrace+time.Second, func(i int) int64 { return int64(4-i) * 1000 })
		if want := []int{3, 2}; !slices.Equal(p.closed, want) {
			t.Errorf("closed %v, want %v", p.closed, want)
		}
	})
}

func TestOtherTrafficHidesNoUnreadResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newSharedPool(1, 2<<20)
		p.run(10*time.Second, func(int) int64 { return 1 << 20 })
		if len(p.closed) != 1 {
			t.Error("a connection keeps its result, although it has sent five times its size")
		}
	})
}

func TestClientIsNotSlowWhileTheMemberWorksOrNobodyElseWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		working, alone := newSharedPool(1, 2<<20), newSharedPool(1, 2<<20)
		working.conns[0].pendingWrite.end()
		working.run(maxPause, func(int) int64 { return 0 })
		clear(alone.waiters)
		alone.waiting.Store(0)
		alone.run(2*maxPause, func(int) int64 { return 0 })
		if len(working.closed)+len(alone.closed) > 0 {
			t.Errorf("closed %v while the member works, and %v while nobody else waits; want none", working.closed, alone.closed)
		}
	})
}

func TestStoppedReaderBehindAProxyIsClosedLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newSharedPool(1, 2<<20)
		p.waiters = map[*Account]int{p.conns[0]: 1}
		p.run(maxPause-time.Second, func(int) int64 { return 0 })
		early := len(p.closed)
		p.run(2*time.Second, func(int) int64 { return 0 })
		if early != 0 || len(p.closed) != 1 {
			t.Errorf("closed %d connections before maxPause and %d after it, want 0 and 1", early, len(p.closed))
		}
	})
}
