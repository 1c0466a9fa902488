package search

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/kv"
)

const minRoundTrip = 200 * time.Microsecond

// roundTrip returns the round-trip time between two machines without a fault.
func (s settings) roundTrip(a, b int) time.Duration {
	if s.maxRoundTrip == 0 {
		return 2 * s.latency
	}
	rng := rand.New(rand.NewPCG(s.seed, uint64(min(a, b)<<16|max(a, b))))
	return pick(rng, minRoundTrip, upTo(rng, s.maxRoundTrip), s.maxRoundTrip)
}

// electionTimeout follows "Networks with high latency" in docs/reference/membership.md.
func (s settings) electionTimeout() time.Duration { return max(time.Second, 5*s.maxRoundTrip) }

// scaled converts a time limit for the default election timeout to this cluster and its slowest
// clock.
func (s settings) scaled(limit time.Duration) time.Duration {
	factor := s.electionTimeout().Seconds()
	if s.clocksDiffer {
		factor /= slowestClock
	}
	return time.Duration(float64(limit) * factor)
}

// slowestClock is just within the difference of 1/8 that the guarantees permit. No clock is faster
// than that of the clients, by which the checkers decide whether a lease has expired early.
const slowestClock = 0.89

func (s settings) clockRate(number int) float64 {
	if !s.clocksDiffer {
		return 1
	}
	return pick(rand.New(rand.NewPCG(s.seed, uint64(number))), slowestClock, slowestClock, 0.97, 1, 1)
}

// readClock returns what a clock with the given rate shows after the elapsed time.
func readClock(elapsed time.Duration, rate float64) time.Duration {
	if rate == 1 {
		return elapsed
	}
	// Timers keep the true rate, so the replica wakes early and waits for the rest. The rounding
	// ends this series after a few steps.
	return time.Duration(float64(elapsed) * rate).Truncate(time.Millisecond)
}

func (s settings) describePlace(number int) string {
	text := fmt.Sprintf("clock rate %v", s.clockRate(number))
	for other := 1; other < number; other++ {
		text += fmt.Sprintf(", %v to n%d", s.roundTrip(number, other), other)
	}
	return text
}

// lookupHost only takes time, because the simulated network accepts names.
func (c *cluster) lookupHost(ctx context.Context, host string) ([]string, error) {
	if net.ParseIP(host) == nil && !sleep(ctx, c.lookupTime) {
		return nil, ctx.Err()
	}
	return []string{host}, nil
}

// dialPeer opens a connection from m to a name or an IP address.
func (c *cluster) dialPeer(ctx context.Context, m *machine, addr string) (net.Conn, error) {
	var number int
	if _, err := fmt.Sscanf(addr, ipFormat+peerPort, &number); err == nil {
		addr = fmt.Sprintf(nameFormat+peerPort, number)
	}
	if c.maxRoundTrip > 0 {
		sleep(ctx, c.handshakeTime(route{m.addr, addr}))
	}
	return c.net.Dial(ctx, m.addr, addr)
}

// handshakeTime returns one round trip for TCP, and one for TLS unless the members really run it.
func (c *cluster) handshakeTime(r route) time.Duration {
	c.routesMu.Lock()
	defer c.routesMu.Unlock()
	roundTrip := 2 * c.routes[r].delay
	if c.discovers {
		return roundTrip
	}
	return 2 * roundTrip
}

// uplinkOf returns the bytes per second that m can send without a fault; 0 means no limit.
func (s settings) uplinkOf(m *machine) int64 {
	if m.number == s.slowSender {
		return s.uplinkRate
	}
	return 0
}

// slowRate returns the bytes per second of a link that needs up to minutes for writeLargeValue.
func (a *action) slowRate() int64 { return pick[int64](a.rng, 10<<10, 30<<10, 100<<10) }

func chokeUplink(a *action) {
	a.net.SetUplink(a.target.addr, a.slowRate())
	a.undo(func() { a.net.SetUplink(a.target.addr, a.uplinkOf(a.target)) })
}

// narrowLinksToHealthy leaves the links within the minority fast.
func narrowLinksToHealthy(a *action) {
	rate := a.slowRate()
	for _, m := range a.healthy() {
		a.net.SetBandwidth(a.target.addr, m.addr, rate)
		a.undo(func() { a.net.SetBandwidth(a.target.addr, m.addr, 0) })
	}
}

// writeLargeValue starts a write of 1 MiB through the target.
func (a *action) writeLargeValue() {
	p := a.target.running()
	if p == nil || a.slowSender != 0 { // the write could also overload the other slow member
		return
	}
	a.later(func() {
		ctx, cancel := context.WithTimeout(p.ctx, requestTimeout)
		defer cancel()
		_, _ = kv.Put(ctx, p.node.Load(), "large", make([]byte, 1<<20), kv.WithTTL(time.Second)) // only a load
	})
}

// writeSteadily starts a write at each interval until stop is called, through the members in turn.
// With a short interval, a distant member always lacks some entries, although it keeps up.
func (c *cluster) writeSteadily(interval time.Duration) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var writers sync.WaitGroup
	writers.Go(func() {
		for n := 0; sleep(ctx, interval); n++ {
			usable := slices.DeleteFunc(c.running(), func(p *process) bool { return !p.isTrusted() })
			if len(usable) == 0 {
				continue
			}
			node := usable[n%len(usable)].node.Load()
			writers.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, requestTimeout)
				defer cancel()
				_, _ = kv.Put(ctx, node, "steady", "load") // only a load
			})
		}
	})
	return func() {
		cancel()
		writers.Wait()
	}
}
