package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/concord-kv/concord/internal/cli/bench"
	"github.com/concord-kv/concord/test/harness/cluster"
)

const (
	// probeInterval is the time between the starts of two puts. A put does not wait for the earlier
	// ones. Otherwise a put that the failed leader has swallowed would block the client, and the
	// result would be the timeout of this put.
	probeInterval = 10 * time.Millisecond
	probeTimeout  = 5 * time.Second
	// recoveredPuts is the number of puts that must start after the fault and succeed. One is not
	// enough, because a process can still work for a moment after a signal.
	recoveredPuts = 50
)

// leaderFault is a way in which the leader fails.
type leaderFault struct {
	row   string
	cause func(leader *cluster.Member) error
}

var leaderFaults = []leaderFault{
	{"failover, killed leader", func(leader *cluster.Member) error { return leader.Cmd.Process.Kill() }},
	{"failover, silent leader", func(leader *cluster.Member) error { return leader.Pause() }},
}

// measureFailover returns the table rows with the median and the maximum duration of a failover.
// Each round starts new members.
func (s *settings) measureFailover(ctx context.Context, fault leaderFault) ([]string, error) {
	millis := map[string][]float64{}
	for range s.rounds {
		for _, store := range []string{"concord", "etcd"} {
			err := s.withCluster(ctx, store, layout{members: 3, secure: true}, func(ctx context.Context, c *servers) error {
				pause, err := c.failOver(ctx, fault)
				millis[store] = append(millis[store], pause.Seconds()*1000)
				return err
			})
			if err != nil {
				return nil, fmt.Errorf("%s: %s: %w", fault.row, store, err)
			}
		}
	}
	// Election timeouts are random, so the ratio within one round would mean nothing.
	own, other := bench.SpreadOf(millis["concord"]), bench.SpreadOf(millis["etcd"])
	return []string{
		fmt.Sprintf("| %s: median in ms | %.0f | %.0f | %.2f |", fault.row, own.Median, other.Median, own.Median/other.Median),
		fmt.Sprintf("| %s: maximum in ms | %.0f | %.0f | %.2f |", fault.row, own.Max, other.Max, own.Max/other.Max),
	}, nil
}

// failOver lets the leader fail while a client writes to the other members. It returns the longest
// time between two acknowledged puts.
func (c *servers) failOver(ctx context.Context, fault leaderFault) (time.Duration, error) {
	leader := c.leader(ctx)
	if leader < 0 {
		return 0, errors.New("no member is the leader")
	}
	conn, err := c.dial(loadAccount, slices.Delete(slices.Clone(c.endpoints), leader, leader+1)...)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	if err := waitForPut(ctx, conn); err != nil {
		return 0, err
	}
	p := &probe{conn: conn, pauses: pauseMeter{last: time.Now()}}
	var writer sync.WaitGroup
	defer writer.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	writer.Go(func() { p.run(ctx) })

	// The random part spreads the faults over the interval between two heartbeats.
	if err := cluster.Pause(ctx, time.Second+rand.N(heartbeatInterval)); err != nil {
		return 0, err
	}
	if c.leader(ctx) != leader {
		return 0, errors.New("the leader has changed before the fault")
	}
	if err := fault.cause(c.Members[leader]); err != nil {
		return 0, err
	}
	p.leaderFailed.Store(true)
	err = cluster.Retry(ctx, time.Minute, func(context.Context) error {
		if n := p.afterFault.Load(); n < recoveredPuts {
			return fmt.Errorf("%d puts have succeeded after the fault, want %d", n, recoveredPuts)
		}
		return nil
	})
	c.Kill() // first, because etcd logs a warning for each canceled put
	cancel()
	writer.Wait()
	return p.pauses.longest, err
}

// probe writes at a fixed rate, and measures the pauses between the acknowledgments.
type probe struct {
	conn         *clientv3.Client
	pauses       pauseMeter
	leaderFailed atomic.Bool
	afterFault   atomic.Int64 // successful puts that have started after leaderFailed was set
}

// run starts a put per probeInterval until ctx ends, and waits for these puts.
func (p *probe) run(ctx context.Context) {
	var puts sync.WaitGroup
	defer puts.Wait()
	for cluster.Pause(ctx, probeInterval) == nil {
		puts.Go(func() { p.put(ctx) })
	}
}

func (p *probe) put(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	startedAfterFault := p.leaderFailed.Load()
	if put(ctx, p.conn, "failover", strings.Repeat("v", valueBytes)) != nil {
		return // a failed put is part of the pause
	}
	p.pauses.record()
	if startedAfterFault {
		p.afterFault.Add(1)
	}
}
