//go:build linux

// Command soak checks that a cluster of real processes repairs itself. It starts seven members with
// 'concord init --start' and 'concord join', each in its own network namespace: two in each of
// three zones, and one without a vote at a distant site. The network forwards no multicast.
//
// While clients write, the program injects one failure after another. During each failure, writes
// must resume through the other voters, and no member may claim more tolerance than the cluster
// has. After it, the cluster must return to its planned shape. The program starts killed processes
// again, as a service manager does, but sends no command of an operator after the setup. At the
// end, each member must return all acknowledged writes.
//
//	sudo go -C test/programs run ./soak -faults 30 -seed 1
//	sudo go -C test/programs run ./soak -faults 2 -kinds zone-cut,disk -binary bin/concord
//
// The program needs root, the commands ip, nft, mkfs.ext4 and fsfreeze, loop devices and
// /dev/net/tun.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

const (
	electionTimeout = 1500 * time.Millisecond
	// claimDelay is how long after a failure the cluster status may still claim that a failed
	// member is healthy.
	claimDelay = 3 * electionTimeout
	// progressLimit is the maximum time from a failure until writes succeed again.
	progressLimit = 10 * electionTimeout
	// deadAfter is the time after which the autopilot replaces a failed voter by a learner. It is
	// long enough for the test to check the cluster status before the replacement.
	deadAfter   = 8 * time.Second
	removeAfter = 16 * time.Second
	// timeout limits each wait for the cluster, such as a recovery.
	timeout = 90 * time.Second
	// standardFaults is the number of faults that a run must complete within standardTime. A run
	// with more faults gets proportionally more time.
	standardFaults = 30
	standardTime   = 20 * time.Minute
)

// options are the flags.
type options struct {
	cluster.Workspace
	seed   uint64
	faults int
	kinds  []kind
}

func main() {
	var o options
	o.AddFlags()
	flag.Uint64Var(&o.seed, "seed", 1, "seed of the faults")
	flag.IntVar(&o.faults, "faults", standardFaults, "number of faults")
	names := flag.String("kinds", kindNames(), "comma-separated kinds of faults")
	flag.Parse()
	var err error
	if o.kinds, err = parseKinds(*names); err == nil && o.faults < 1 {
		err = errors.New("-faults must be at least 1")
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "soak:", err)
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	run := runIsolated
	if cluster.Isolated() {
		run = test
	}
	if err := run(ctx, o); err != nil {
		fmt.Fprintln(os.Stderr, "soak:", err)
		os.Exit(1)
	}
}

// runIsolated builds Concord and runs this program again in a new network namespace.
func runIsolated(ctx context.Context, o options) error {
	if err := o.Prepare(ctx); err != nil {
		return err
	}
	if err := cluster.RunIsolated(slices.Concat(os.Args[1:], []string{"-binary", o.Program, "-dir", o.Dir})...); err != nil {
		return fmt.Errorf("random seed %d: %w (data and logs are in %s)", o.seed, err, o.Dir)
	}
	return o.Remove()
}

func test(ctx context.Context, o options) (err error) {
	fmt.Printf("seed %d, %d faults, election timeout %v, --dead-after %v, --remove-after %v, round trip to the distant site %v, data in %s\n",
		o.seed, o.faults, electionTimeout, deadAfter, removeAfter, 2*siteDelay, o.Dir)
	c := &testCluster{Workspace: o.Workspace}
	defer func() { err = errors.Join(err, c.close()) }()
	if err := c.start(ctx); err != nil {
		return fmt.Errorf("start the cluster: %w", err)
	}
	stopLoad := c.startLoad(ctx)
	defer stopLoad()
	begin := time.Now()
	if err := o.injectAll(ctx, c); err != nil {
		return err
	}
	took := since(begin)
	stopLoad()
	if err := c.checkWrites(ctx); err != nil {
		return err
	}
	fmt.Printf("%d faults in %v: the planned shape returned after each, and all %d members have all %d acknowledged writes\n",
		o.faults, took, len(c.members), c.writes.Acknowledged())
	fmt.Printf("none of %d status responses claimed too much tolerance; %d came while the cluster had none\n", c.claims, c.claimsAtRisk)
	if limit := standardTime / standardFaults * time.Duration(max(o.faults, standardFaults)); took > limit {
		return fmt.Errorf("the faults took %v, want at most %v", took, limit)
	}
	return nil
}

// injectAll injects the faults. It uses each kind once, in random order, before it repeats one.
func (o options) injectAll(ctx context.Context, c *testCluster) error {
	rng := rand.New(rand.NewPCG(o.seed, 0))
	shape, last, err := c.awaitShape(ctx)
	if err != nil {
		return fmt.Errorf("before the first fault: %w", err)
	}
	for i := range o.faults {
		if i%len(o.kinds) == 0 {
			rng.Shuffle(len(o.kinds), func(a, b int) { o.kinds[a], o.kinds[b] = o.kinds[b], o.kinds[a] })
		}
		f := c.newFault(o.kinds[i%len(o.kinds)], &shape, rng)
		begin := time.Now()
		fmt.Printf("%2d %s %-13s %-30s", i+1, begin.UTC().Format(time.TimeOnly), f.name, strings.Join(f.labels, ", "))
		if err = c.inject(ctx, f); err == nil {
			fmt.Printf(" lasted %-6v", since(begin))
			begin = time.Now()
			shape, last, err = c.awaitShape(ctx)
		}
		if err != nil {
			fmt.Println()
			return fmt.Errorf("fault %d (%s): %w", i+1, f.name, err)
		}
		fmt.Printf(" planned shape after %v\n", since(begin))
		if time.Since(begin) > timeout/3 {
			fmt.Printf("   slow recovery; the last difference was: %s\n", last)
		}
	}
	return nil
}

func since(t time.Time) time.Duration { return time.Since(t).Round(100 * time.Millisecond) }
