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
	"github.com/concord-kv/concord/test/cluster"
)

// keysPerRound is the number of keys in one test round. With many keys, the history of each key is
// short and the linearizability check is fast.
const keysPerRound = 200

// load is the client workload of one test round. Each round uses different keys.
type load struct {
	round   int
	history *lincheck.History
	cancel  context.CancelFunc
	group   sync.WaitGroup
	failed  atomic.Pointer[error]
	clients []*client.Client

	mu      sync.Mutex
	acks    []time.Time // of acknowledged writes
	unknown int         // number of requests with unknown result
}

func startLoad(ctx context.Context, c *testCluster, o options, round int) *load {
	l := &load{round: round, history: lincheck.NewHistory(nil)}
	ctx, l.cancel = context.WithCancel(ctx)
	for i := range o.clients {
		// Each member has one dedicated client, so that it always receives requests. The remaining
		// clients use all members.
		var endpoints []string
		for j := range c.members {
			endpoints = append(endpoints, c.members[(i+j)%len(c.members)].ClientAddr)
		}
		if i < len(c.members) {
			endpoints = endpoints[:1]
		}
		cl, err := client.New(client.Config{Endpoints: endpoints, Timeout: 5 * time.Second})
		if err != nil {
			l.failed.CompareAndSwap(nil, &err)
			return l
		}
		l.clients = append(l.clients, cl)
		rng := rand.New(rand.NewPCG(o.seed, uint64(round*1000+i)))
		l.group.Go(func() { l.runClient(ctx, cl, i, rng, time.Second/time.Duration(o.rate)) })
	}
	return l
}

// runClient sends a random request in each interval until ctx ends.
func (l *load) runClient(ctx context.Context, s kv.KV, id int, rng *rand.Rand, interval time.Duration) {
	r := l.history.Recorder(s, id, kv.Strong)
	tick := time.NewTicker(interval)
	defer tick.Stop()
	var mod kv.Revision
	for n := 0; ; n++ {
		key := fmt.Sprintf("round%d/%d", l.round, rng.IntN(keysPerRound))
		value := fmt.Sprintf("%d.%d", id, n)
		var err error
		write := true
		switch dice := rng.IntN(10); {
		case dice < 4:
			var k kv.KeyValue
			k, err = r.Get(ctx, key)
			mod, write = k.ModRevision, false
			if errors.Is(err, kv.ErrKeyNotFound) {
				err = nil
			}
		case dice < 8:
			_, err = r.Put(ctx, key, value)
		case dice < 9:
			_, err = r.Delete(ctx, key)
		default:
			_, err = r.Swap(ctx, key, value, mod)
		}
		if err == nil || ctx.Err() == nil { // ignore requests that the end of the round cancelled
			l.count(err, write)
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// count counts a request by its result.
func (l *load) count(err error, write bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case err == nil && write:
		l.acks = append(l.acks, time.Now())
	case err != nil && lincheck.MayHaveHappened(err):
		l.unknown++
	}
}

// counts returns the number of acknowledged writes and of requests whose result is unknown.
func (l *load) counts() (acked, unknown int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.acks), l.unknown
}

// waitForWrite waits for the acknowledgement of a write after a point in time.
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
	r := l.history.Recorder(c.client, len(l.clients), kv.Strong)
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
