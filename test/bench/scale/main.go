// Command scale fills three members with keys. Under load, it then restarts a member, adds one,
// changes the leader and creates a backup. Finally it restores the backup. For each step, it prints
// the duration, the peak memory and the longest pause of writes. It fails if a key is missing or
// has a wrong value.
//
//	go run ./scale -keys 10000000
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// stepTimeout limits each wait for the cluster.
const stepTimeout = 10 * time.Minute

func main() {
	b := new(benchmark)
	b.AddFlags()
	flag.IntVar(&b.keys, "keys", 1_000_000, "number of keys")
	flag.Parse()
	if b.keys < 1 {
		log.Fatalf("invalid -keys %d: must be at least 1", b.keys)
	}
	ctx := context.Background()
	if err := b.Prepare(ctx); err != nil {
		log.Fatal(err)
	}
	if err := b.run(ctx); err != nil {
		log.Fatalf("%v\ndata and logs: %s", err, b.Dir)
	}
	if err := b.Remove(); err != nil {
		log.Fatal(err)
	}
}

// step is one row of the results.
type step struct {
	name    string
	run     func(context.Context) error
	offline bool                        // no cluster runs, so there is no load
	after   func(context.Context) error // optional, and not measured
}

func (b *benchmark) run(ctx context.Context) error {
	defer b.close()
	if err := b.form(ctx); err != nil {
		return fmt.Errorf("form the cluster: %w", err)
	}
	fmt.Printf("%d keys of %d bytes; memory limit %d MiB per member\n\n", b.keys, valueBytes, b.memoryLimit()>>20)
	fmt.Println("| step | duration in s | peak memory of one process in MiB | longest pause of writes in ms |\n|---|---|---|---|")
	for _, s := range []step{
		{name: "write all keys", run: b.fill},
		{name: "kill and restart a follower", run: b.restartFollower},
		{name: "transfer the leadership", run: b.transferLeadership},
		{name: "kill and restart the leader", run: b.restartLeader, after: b.checkAndRemoveFollower},
		{name: "add a member", run: b.growToThree},
		{name: "create a backup", run: b.createBackup, after: b.checkAndDestroy},
		{name: "restore it and start one member", run: b.restore, offline: true},
		{name: "add two members to it", run: b.growToThree, after: b.check},
	} {
		if err := b.measure(ctx, s); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	fmt.Println("\nEach member had all keys, including those that the load had created.")
	return nil
}

func (b *benchmark) measure(ctx context.Context, s step) error {
	if err := b.resetPeakMemory(); err != nil {
		return err
	}
	var background *load
	if !s.offline {
		background = b.startLoad(ctx)
	}
	began := time.Now()
	err := s.run(ctx)
	took := time.Since(began)
	pause := "-"
	if background != nil {
		err = errors.Join(err, cluster.Pause(ctx, 2*time.Second)) // a step can also delay the writes after it
		longest, loadErr := background.stop()
		pause = fmt.Sprint(longest.Milliseconds())
		err = errors.Join(err, loadErr)
	}
	if err != nil {
		return err
	}
	peak, err := b.peakMemory()
	if err != nil {
		return err
	}
	fmt.Printf("| %s | %.2f | %d | %s |\n", s.name, took.Seconds(), peak>>20, pause)
	if s.after == nil {
		return nil
	}
	return s.after(ctx)
}
