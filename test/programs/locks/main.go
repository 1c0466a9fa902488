//go:build unix

// Command locks tests the locks of package coord with real processes. Workers acquire locks and
// write with them, while the command kills, suspends and disconnects workers, and kills the leader
// of the cluster. At the end, it reports overlaps: two workers that held the same lock at the same
// time. It also reports fenced writes of a worker that had lost its lock but were accepted. Both
// are errors.
//
//	go -C test/programs run ./locks -duration 2m -workers 8 -seed 1
//
// A suspended worker can continue after another worker has acquired its lock, until it notices the
// end of its context. The command therefore ignores overlaps with workers that were suspended while
// they held the lock. The store must reject their writes.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// options are the flags.
type options struct {
	cluster.Workspace
	duration time.Duration
	ttl      time.Duration
	workers  int
	locks    int
	seed     uint64
}

func main() {
	if len(os.Args) > 1 && os.Args[1] == workerArgument {
		if err := runWorker(os.Args[2:]); err != nil {
			fmt.Fprintln(os.Stderr, "locks: worker:", err)
			os.Exit(1)
		}
		return
	}
	var o options
	o.AddFlags()
	flag.DurationVar(&o.duration, "duration", time.Minute, "duration of the faults")
	flag.DurationVar(&o.ttl, "ttl", 5*time.Second, "TTL of the locks, in whole seconds")
	flag.IntVar(&o.workers, "workers", 8, "number of worker processes")
	flag.IntVar(&o.locks, "locks", 2, "number of locks for which the workers compete")
	flag.Uint64Var(&o.seed, "seed", 1, "seed of the faults")
	flag.Parse()
	if o.duration <= 0 || o.ttl < time.Second || o.workers < 2 || o.locks < 1 {
		fmt.Fprintln(os.Stderr, "locks: -duration must be positive, -ttl at least 1s, -workers at least 2, and -locks at least 1")
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, o); err != nil {
		fmt.Fprintln(os.Stderr, "locks:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o options) (err error) {
	if err := o.Prepare(ctx); err != nil {
		return err
	}
	fmt.Printf("seed %d, 3 members, %d workers, %d locks with a TTL of %v, faults for %v, data in %s\n", o.seed, o.workers, o.locks, o.ttl, o.duration, o.Dir)
	t := &test{options: o}
	defer func() {
		t.stop()
		if err == nil {
			err = o.Remove()
		} else {
			err = fmt.Errorf("random seed %d: %w (data and logs are in %s)", o.seed, err, o.Dir)
		}
	}()
	if err := t.start(ctx); err != nil {
		return err
	}
	if err := t.injectFaults(ctx); err != nil {
		return err
	}
	accepted, writes, err := t.lateWrites(ctx)
	if err != nil {
		return err
	}
	t.stop()
	r := check(t.workers, t.faults)
	fmt.Printf("%d locks held, %d fenced writes, %d holders were killed, %d suspended, %d lost their connection\n", r.holds, writes, r.killed, r.frozen, t.cuts)
	if r.handOver > 0 {
		fmt.Printf("longest time from kill -9 of a holder to the next holder: %v (TTL %v)\n", r.handOver.Round(time.Millisecond), o.ttl)
	}
	fmt.Printf("%d overlaps, %d fenced writes accepted by mistake\n", len(r.overlaps), len(accepted))
	if r.holds < o.workers {
		return errors.New("the workers acquired too few locks for a valid test; use a longer -duration")
	}
	return errors.Join(append(r.overlaps, accepted...)...)
}
