//go:build unix

// Command faults runs a cluster of real processes under load and injects faults: it kills, pauses
// and disconnects members, and cuts the power of their disks. It checks that the history of
// requests is linearizable, that no acknowledged write is lost, and that all members have the same
// state and journal at the end. After each group of faults it prints the longest times without an
// acknowledged write. After a pause or a cut it also prints them as a multiple of the election
// timeout.
//
//	go -C test/programs run ./faults -faults 100 -kinds leader,member,all -seed 1
//	go -C test/programs run ./faults -faults 100 -kinds pause,cut -round 25 -seed 1
//	go -C test/programs run ./faults -faults 50 -kinds roll -clients 20 -rate 50
//
// Several goroutines share each client and call it at the same moment, so that it combines their
// calls. Some calls are canceled or reach their deadline while they are in progress.
//
// The fault cut disconnects the leader from the other members, but not from clients. The
// connections stay open and transfer no data, so the leader must detect the cut.
//
// The fault power needs root. The data of each member is on an ext4 file system on a loop
// device. A power cut discards the data that the file system has not written.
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
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// options are the flags.
type options struct {
	cluster.Workspace
	seed            uint64
	members         int
	faults          int
	kinds           []string
	clients         int
	callers         int
	rate            int
	round           int
	electionTimeout time.Duration
	stop            bool
}

func main() {
	var o options
	var kinds string
	o.AddFlags()
	flag.Uint64Var(&o.seed, "seed", 1, "seed of the faults and of the load")
	flag.IntVar(&o.members, "members", 3, "number of members")
	flag.IntVar(&o.faults, "faults", 20, "number of faults")
	flag.StringVar(&kinds, "kinds", "leader,member,all", `comma-separated kinds of faults, from which the program selects at random:
leader, member, all: kill -9 of the leader, of a random member, of all members
pause: stop the leader's process for a time
cut, cut-in, cut-out: disconnect the leader from the other members, in both directions or one
power: cut the power of disks (needs root)
move: transfer leadership to another member
roll: restart all members one at a time`)
	flag.IntVar(&o.clients, "clients", 9, "number of concurrent clients")
	flag.IntVar(&o.callers, "callers", 4, "number of goroutines that share each client and its rate")
	flag.IntVar(&o.rate, "rate", 60, "requests per second of each client")
	flag.IntVar(&o.round, "round", 10, "number of faults between two checks of the history")
	flag.DurationVar(&o.electionTimeout, "election-timeout", time.Second, "election timeout of the members; the heartbeat interval is a tenth of it")
	flag.BoolVar(&o.stop, "stop", true, "stop at the first violation instead of after all faults")
	flag.Parse()
	o.kinds = strings.Split(kinds, ",")
	if err := o.check(); err != nil {
		fmt.Fprintln(os.Stderr, "faults:", err)
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, o); err != nil {
		fmt.Fprintln(os.Stderr, "faults:", err)
		os.Exit(1)
	}
}

// check returns an error if a flag is invalid.
func (o options) check() error {
	for _, kind := range o.kinds {
		if !slices.Contains(faultKinds, kind) {
			return fmt.Errorf("invalid fault kind %q: must be one of %s", kind, strings.Join(faultKinds, ", "))
		}
	}
	switch {
	case o.members < 1 || o.faults < 1 || o.clients < 1 || o.callers < 1 || o.rate < 1 || o.round < 1:
		return errors.New("-members, -faults, -clients, -callers, -rate and -round must be at least 1")
	case o.members < 2 && slices.ContainsFunc(o.kinds, isPlanned):
		return errors.New("-members must be at least 2 for the fault kinds 'move' and 'roll'")
	case o.electionTimeout < 50*time.Millisecond:
		return fmt.Errorf("invalid -election-timeout %v: must be at least 50ms", o.electionTimeout)
	}
	return nil
}

func run(ctx context.Context, o options) error {
	if err := o.Prepare(ctx); err != nil {
		return err
	}
	fmt.Printf("seed %d, %d members, %d faults of the kinds %v, %d clients with %d requests per second each, data in %s\n",
		o.seed, o.members, o.faults, o.kinds, o.clients, o.rate, o.Dir)
	c, err := startCluster(ctx, o)
	if err != nil {
		return err
	}
	defer c.stop()
	if err := o.test(ctx, c); err != nil {
		return fmt.Errorf("random seed %d: %w (data and logs are in %s)", o.seed, err, o.Dir)
	}
	c.stop()
	return o.Remove()
}

// test runs all rounds of fault injection, and then checks that all members have the same state.
func (o options) test(ctx context.Context, c *testCluster) (err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	h := &historyChecks{dir: o.Dir}
	if o.stop {
		h.onViolation = cancel
	}
	err = o.runRounds(ctx, c, h)
	if errors.Is(context.Cause(ctx), errViolation) {
		err = nil // wait returns the violation
	}
	if err = errors.Join(h.wait(), err); err != nil {
		return err
	}
	if err := c.checkEqualStates(ctx); err != nil {
		return err
	}
	fmt.Println("all histories are linearizable, no acknowledged write is lost, and all members have the same state")
	return c.checkEqualHistories(ctx)
}

// runRounds injects the faults in several rounds. The history of each round is checked in the
// background while the next round runs.
func (o options) runRounds(ctx context.Context, c *testCluster, h *historyChecks) error {
	rng := rand.New(rand.NewPCG(o.seed, 7))
	all := outages{}
	for done, round := 0, 0; done < o.faults; round++ {
		l := startLoad(ctx, c, o, round)
		for range min(o.round, o.faults-done) {
			kind := o.kinds[rng.IntN(len(o.kinds))]
			outage, err := o.injectFault(ctx, c, l, kind, rng)
			if err != nil {
				l.stop()
				return fmt.Errorf("fault %d (%s): %w", done, kind, err)
			}
			if isSilent(kind) && outage > maxSilentOutage*o.electionTimeout/2 {
				h.printf("     long outage of %v after fault %d (%s), which ended at %s; see the logs of the members\n",
					outage.Round(time.Millisecond), done, kind, time.Now().UTC().Format(time.TimeOnly))
			}
			all[kind] = append(all[kind], outage)
			done++
		}
		if err := l.finish(ctx, c); err != nil {
			return fmt.Errorf("after fault %d: %w", done, err)
		}
		acked, unknown, interrupted := l.counts()
		h.printf("%4d faults  %7d acknowledged writes  %4d requests with unknown result  %4d interrupted calls  %s\n",
			done, acked, unknown, interrupted, all.summary(o.electionTimeout))
		h.start(l)
	}
	return nil
}
