// Command bootstrap tests how clusters of real processes form. Each process runs in its own
// network namespace, with the same arguments and without addresses of other members.
//
// Each round forms one cluster. The processes start at random times, while the program
// kills processes and divides the network. When the faults end, all processes must belong
// to one cluster. Then one member loses its disk, and finally all members stop and start
// again with new addresses. The program prints how long each step takes.
//
//	sudo go -C test/programs run ./bootstrap -rounds 20 -seed 1
//
// With -expect 1, the first process forms a cluster alone. The program writes to it, and
// starts the other processes up to some seconds later; they must join. The network is not
// divided, because each part would correctly form its own cluster.
//
//	sudo go -C test/programs run ./bootstrap -rounds 20 -processes 3 -expect 1
//
// The program needs root and the command ip of iproute2.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// options are the flags.
type options struct {
	cluster.Workspace
	seed      uint64
	rounds    int
	processes int
	expect    int
}

func main() {
	var o options
	o.AddFlags()
	flag.Uint64Var(&o.seed, "seed", 1, "seed of the start times and faults")
	flag.IntVar(&o.rounds, "rounds", 20, "number of clusters")
	flag.IntVar(&o.processes, "processes", 5, "number of processes per cluster")
	flag.IntVar(&o.expect, "expect", 3, "initial cluster size (flag --bootstrap-expect of concord serve)")
	flag.Parse()
	if err := o.check(); err != nil {
		fmt.Fprintln(os.Stderr, "bootstrap:", err)
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, o); err != nil {
		fmt.Fprintln(os.Stderr, "bootstrap:", err)
		os.Exit(1)
	}
}

// check returns an error if a flag is invalid.
func (o options) check() error {
	switch {
	case o.rounds < 1:
		return errors.New("-rounds must be at least 1")
	case o.processes < 2:
		return errors.New("-processes must be at least 2")
	case o.expect != 1 && (2*o.expect <= o.processes || o.expect > o.processes):
		return fmt.Errorf("invalid -expect %d: must be 1, or a number from %d to %d (the value of -processes)", o.expect, o.processes/2+1, o.processes)
	}
	return nil
}

func run(ctx context.Context, o options) error {
	if err := o.Prepare(ctx); err != nil {
		return err
	}
	fmt.Printf("seed %d, %d rounds with %d processes, initial cluster size %d, data in %s\n", o.seed, o.rounds, o.processes, o.expect, o.Dir)
	var formed, recovered, moved []time.Duration
	for i := range o.rounds {
		r := &round{options: o, rng: rand.New(rand.NewPCG(o.seed, uint64(i))), dir: filepath.Join(o.Dir, fmt.Sprint(i))}
		took, err := r.run(ctx)
		if err != nil {
			return fmt.Errorf("random seed %d, round %d: %w (data and logs are in %s)", o.seed, i, err, r.dir)
		}
		fmt.Printf("round %d: one cluster after %v (%s); all votes %v after the restart of a member without its disk; first write %v after the restart with new addresses\n",
			i, took.formed, r.faults, took.recovered, took.moved)
		formed, recovered, moved = append(formed, took.formed), append(recovered, took.recovered), append(moved, took.moved)
	}
	for _, step := range []struct {
		name string
		all  []time.Duration
	}{{"cluster formed", formed}, {"recovery from a lost disk", recovered}, {"new addresses", moved}} {
		slices.Sort(step.all)
		fmt.Printf("%s: median %v, maximum %v of %d\n", step.name, step.all[len(step.all)/2], step.all[len(step.all)-1], len(step.all))
	}
	return o.Remove()
}
