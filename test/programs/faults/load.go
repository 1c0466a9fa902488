//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest/lincheck"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// keysPerRound is the number of keys in one test round. With many keys, the history of each key is
// short and the linearizability check is fast.
const keysPerRound = 200

// These constants control how often, and how soon, the test deliberately cancels a client call.
const (
	// interruptEvery is the average number of client calls per canceled call.
	interruptEvery    = 20
	maxInterruptDelay = 2 * time.Millisecond
)

// load is the client workload of one test round. Each round uses different keys.
type load struct {
	round   int
	history *lincheck.History
	cancel  context.CancelFunc
	group   sync.WaitGroup
	failed  atomic.Pointer[error]
	clients []*client.Client
	callers int // of all clients

	mu          sync.Mutex
	acks        []time.Time // of acknowledged writes
	unknown     int         // number of requests with unknown result, except interrupted calls
	interrupted int         // number of calls that their own context has ended
}

func startLoad(ctx context.Context, c *testCluster, o options, round int) *load {
	l := &load{round: round, history: lincheck.NewHistory(nil)}
	ctx, l.cancel = context.WithCancel(ctx)
	for i := range o.clients {
		// Each member has one dedicated client, so that it always receives requests. The remaining
		// clients use all members.
		var endpoints []string
		for j := range c.Members {
			endpoints = append(endpoints, c.Members[(i+j)%len(c.Members)].ClientAddr)
		}
		if i < len(c.Members) {
			endpoints = endpoints[:1]
		}
		cl, err := client.New(client.Config{Endpoints: endpoints, Timeout: 5 * time.Second})
		if err != nil {
			l.failed.CompareAndSwap(nil, &err)
			return l
		}
		l.clients = append(l.clients, cl)
		interval := time.Duration(o.callers) * time.Second / time.Duration(o.rate)
		for range o.callers {
			id := l.callers
			l.callers++
			l.group.Go(func() {
				// Stagger the clients. If all of them paused between calls at the same time, the
				// pause would count as an outage.
				time.Sleep(interval * time.Duration(i) / time.Duration(o.clients))
				l.runCaller(ctx, cl, id, rand.New(rand.NewPCG(o.seed, uint64(round*1000+id))), interval)
			})
		}
	}
	return l
}

// callContext returns the context of one call, which can end early by a deadline or a cancellation.
func callContext(ctx context.Context, rng *rand.Rand) (context.Context, context.CancelFunc) {
	dice, delay := rng.IntN(2*interruptEvery), time.Duration(rng.Int64N(int64(maxInterruptDelay)))
	if dice == 0 {
		return context.WithTimeout(ctx, delay)
	}
	ctx, cancel := context.WithCancel(ctx)
	if dice == 1 {
		time.AfterFunc(delay, cancel)
	}
	return ctx, cancel
}

// runCaller sends a random request in each interval until ctx ends.
func (l *load) runCaller(ctx context.Context, s kv.KV, id int, rng *rand.Rand, interval time.Duration) {
	r := l.history.Recorder(s, id, kv.Strong)
	tick := time.NewTicker(interval)
	defer tick.Stop()
	var mod kv.Revision
	for n := 0; ; n++ {
		key := fmt.Sprintf("round%d/%d", l.round, rng.IntN(keysPerRound))
		value := fmt.Sprintf("%d.%d", id, n)
		var err error
		write := true
		call, cancel := callContext(ctx, rng)
		switch dice := rng.IntN(10); {
		case dice < 4:
			var k kv.KeyValue
			k, err = r.Get(call, key)
			mod, write = k.ModRevision, false
			if errors.Is(err, kv.ErrKeyNotFound) {
				err = nil
			}
		case dice < 8:
			_, err = r.Put(call, key, value)
		case dice < 9:
			_, err = r.Delete(call, key)
		default:
			_, err = r.Swap(call, key, value, mod)
		}
		if err == nil || ctx.Err() == nil { // ignore requests that the end of the round cancelled
			l.count(err, write, call.Err() != nil)
		}
		cancel()
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// count counts a request by its result.
func (l *load) count(err error, write, interrupted bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case err == nil && write:
		l.acks = append(l.acks, time.Now())
	case err != nil && interrupted:
		l.interrupted++
	case err != nil && lincheck.MayHaveHappened(err):
		l.unknown++
	}
}

// counts returns three numbers: the acknowledged writes, the requests whose result is unknown, and
// the calls that ended early because their own context ended.
func (l *load) counts() (acked, unknown, interrupted int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.acks), l.unknown, l.interrupted
}

// waitForWrite waits until a write has been acknowledged since the given time.
func (l *load) waitForWrite(ctx context.Context, after time.Time) error {
	return cluster.Retry(ctx, timeout, func(context.Context) error {
		if err := l.failed.Load(); err != nil {
			return *err
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		if n := len(l.acks); n == 0 || l.acks[n-1].Before(after) {
			return errors.New("no write was acknowledged")
		}
		return nil
	})
}

// longestOutage returns the longest time without an acknowledged write since start.
func (l *load) longestOutage(start time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	acks := slices.Clone(l.acks)
	slices.SortFunc(acks, time.Time.Compare)
	last, longest := start, time.Duration(0)
	for _, ack := range acks {
		if ack.After(start) {
			longest = max(longest, ack.Sub(last))
			last = ack
		}
	}
	return longest
}

func (l *load) stop() {
	l.cancel()
	l.group.Wait()
	for _, c := range l.clients {
		_ = c.Close() // its calls have ended
	}
}

// finish stops the clients and reads every key once. Without these final reads, the history would
// not show whether the last write to a key was lost.
func (l *load) finish(ctx context.Context, c *testCluster) error {
	l.stop()
	r := l.history.Recorder(c.Client, l.callers, kv.Strong)
	for i := range keysPerRound {
		_, err := r.Get(ctx, fmt.Sprintf("round%d/%d", l.round, i))
		if err != nil && !errors.Is(err, kv.ErrKeyNotFound) {
			return fmt.Errorf("cannot read all keys of this test round: %w", err)
		}
	}
	return nil
}

func (l *load) check() error {
	return l.history.Check(lincheck.Options{Timeout: 10 * time.Minute})
}
