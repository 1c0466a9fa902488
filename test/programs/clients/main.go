//go:build unix

// Command clients runs Go, Python, TypeScript and shell clients together on three members, while it
// kills, pauses and disconnects members. The clients use TLS and a restricted token.
// 'make campaign SUITE=clients' prepares the libraries and runs it.
//
// Each client is a process with the arguments NAME and REVISION. It appends lines of the form "NAME
// EVENT VALUE" to a shared file, which is its standard output, and does these things at the same
// time:
//
//   - It increments the key s/counter with compare-and-swap, unless the shell client has created
//     the file "turn": "counted N".
//   - It watches this key after REVISION: "saw N".
//   - It acquires the lock s/lock, and writes its token to s/fenced with a fence. Before and after
//     the write, it prints "holds TOKEN", and then checks that it still holds the lock.
//   - It adds jobs to the queue s/jobs, and runs jobs: "added DATA" and "ran DATA".
//   - It registers an instance of the service NAME with a TTL of five seconds, and one of
//     NAME-orderly with a TTL of one hour.
//
// When the file "stop" exists, the client stops counting, locking and adding, deregisters the
// second instance, and prints "stopped -". It ends after any error except the loss of its lock.
//
// With -table, the command instead runs the table of failures in table.go: each client alone,
// behind a proxy that loses, delays or rejects its calls, behind slow links, or on a cluster with
// a lasting failure or a series of failures.
package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// timeout limits each wait. It is long enough for a busy machine.
const timeout = 3 * time.Minute

type options struct {
	cluster.Workspace
	faults   int
	seed     uint64
	failover bool
	table    string
}

func main() {
	var o options
	o.AddFlags()
	flag.IntVar(&o.faults, "faults", 30, "number of faults; the first three kill, pause and disconnect the leader")
	flag.Uint64Var(&o.seed, "seed", 1, "seed of the later faults")
	flag.BoolVar(&o.failover, "failover", false, "instead of random faults, run the table of failovers behind one name; needs nft")
	flag.StringVar(&o.table, "table", "", "run the rows of the table of failures whose 'CLIENT: TITLE' matches this `pattern`")
	actor := flag.Bool("actor", false, "run as the Go client of the table of failures")
	worker := flag.Bool("worker", false, "run as the Go client")
	reader := flag.String("reader", "", "follow a configuration, and report with this name")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	var err error
	if *worker {
		err = runWorker(ctx, flag.Arg(0), flag.Arg(1))
	} else if *actor {
		err = runActor(ctx, flag.Arg(0), flag.Arg(1), flag.Arg(2))
	} else if *reader != "" {
		err = runReader(ctx, *reader)
	} else {
		err = run(ctx, o)
	}
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "clients:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o options) error {
	if o.failover || o.table != "" {
		if err := enterNamespace(); err != nil {
			return err
		}
	}
	if err := o.Prepare(ctx); err != nil {
		return err
	}
	if o.table != "" {
		if err := runTable(ctx, o); err != nil {
			return err
		}
		return o.Remove()
	}
	s := &scenario{options: o}
	if err := s.run(ctx); err != nil {
		return fmt.Errorf("%w\nthe logs of seed %d are in %s", err, o.seed, o.Dir)
	}
	return o.Remove()
}

func (s *scenario) run(ctx context.Context) error {
	defer s.stop()
	for _, step := range []func(context.Context) error{s.startMembers, s.startClients, s.waitProgress, s.injectFaults, s.finish} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (s *scenario) injectFaults(ctx context.Context) error {
	if s.failover {
		return s.failOver(ctx)
	}
	random := rand.New(rand.NewPCG(s.seed, 0))
	faults := []struct {
		name   string
		inject func(context.Context, *cluster.Member) error
	}{{"kill", s.kill}, {"pause", s.pause}, {"disconnect", s.disconnect}, {"stop the cluster and kill", s.outage}}
	for i := range s.faults {
		m, err := s.waitLeader(ctx)
		if err != nil {
			return err
		}
		fault, started := faults[i%len(faults)], time.Now()
		if i >= len(faults) {
			fault, m = faults[random.IntN(len(faults))], s.Members[random.IntN(len(s.Members))]
		}
		if err := fault.inject(ctx, m); err != nil {
			return fmt.Errorf("%s %s: %w", fault.name, m.Name, err)
		}
		fmt.Printf("%s %s: all clients had continued after %.1f s\n", fault.name, m.Name, time.Since(started).Seconds())
	}
	return nil
}
