//go:build linux

// Command alerts tests whether the monitoring reports failures. It runs three members and
// Prometheus with the rules in deploy/prometheus/alerts.yaml, and injects faults. For each
// fault, the expected alert must fire, and /readyz, 'concord cluster status' and 'concord
// top' must report the reason. After the fault, all alerts must end and all members must be
// ready. Before the first fault, the program runs all queries of the Grafana dashboard.
//
//	go -C test/programs run ./alerts
//	go -C test/programs run ./alerts -native -faults slow
//	go -C test/programs run ./alerts -faults kill,memory -keep
//
// The program needs root, iproute2, util-linux, e2fsprogs and Debian's prometheus. Each
// member runs in its own network namespace. The data of the third member is on an ext4 file
// system on a loop device. To simulate a slow disk, the blkio controller of cgroups
// (version 1) limits the writes to this device. To simulate a disk that does not respond,
// the program freezes the file system.
//
// The program changes two values of the rules, so that a run takes minutes: alerts fire
// after 2 s instead of the time in 'for:', and rates use the last 15 s instead of 5 or 15
// minutes.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// options are the flags.
type options struct {
	cluster.Workspace
	faults []string
	rules  string
	native bool
}

// childEnv is an environment variable that is set only in the child process, which runs the
// test in a new network namespace.
const childEnv = "ALERTS_CHILD"

func main() {
	var o options
	var faultList string
	o.AddFlags()
	flag.StringVar(&faultList, "faults", strings.Join(faultNames(), ","), "comma-separated faults, in this order")
	flag.StringVar(&o.rules, "rules", "deploy/prometheus/alerts.yaml", "file with the alert rules")
	flag.BoolVar(&o.native, "native", false, "let Prometheus store native histograms instead of classic ones")
	flag.Parse()
	o.faults = strings.Split(faultList, ",")
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	run := runChild
	if os.Getenv(childEnv) != "" {
		run = test
	}
	if err := run(ctx, o); err != nil {
		fmt.Fprintln(os.Stderr, "alerts:", err)
		os.Exit(1)
	}
}

// runChild builds Concord and restarts this test program in a new network namespace.
func runChild(ctx context.Context, o options) error {
	if err := o.Prepare(ctx); err != nil {
		return err
	}
	child := exec.Command("/proc/self/exe", "-faults", strings.Join(o.faults, ","), "-binary", o.Program, "-dir", o.Dir, "-rules", o.rules, fmt.Sprint("-native=", o.native))
	child.Stdout, child.Stderr = os.Stdout, os.Stderr
	child.Env = append(os.Environ(), childEnv+"=1")
	child.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGTERM}
	if err := child.Start(); err != nil {
		return fmt.Errorf("cannot create a network namespace, which needs root: %w", err)
	}
	// Wait for the child process even after an interrupt signal. The child receives the same
	// signal, removes the devices that it has created, and exits.
	if err := child.Wait(); err != nil {
		return fmt.Errorf("the test failed: %w (data and logs are in %s)", err, o.Dir)
	}
	return o.Remove()
}

// test injects the faults one after the other.
func test(ctx context.Context, o options) (err error) {
	c := &testCluster{options: o}
	defer func() { err = errors.Join(err, c.stop()) }()
	if err := c.start(ctx); err != nil {
		return err
	}
	prometheus, err := c.startPrometheus()
	if err != nil {
		return err
	}
	defer prometheus.Kill()
	if err := c.waitHealthy(ctx); err != nil {
		return fmt.Errorf("cluster is not healthy before the first fault: %w", err)
	}
	fmt.Println("three members and Prometheus run: all members are ready, and no alert fires")
	if err := c.checkDashboard(ctx); err != nil {
		return err
	}
	start := time.Now()
	for _, name := range o.faults {
		if err := c.testFault(ctx, name); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	fmt.Printf("the monitoring reported the start and the end of all %d faults, in %v\n", len(o.faults), time.Since(start).Round(time.Second))
	return nil
}

// testFault injects a fault, waits for all expected alerts and status texts, ends the fault,
// and waits until the cluster is healthy.
func (c *testCluster) testFault(ctx context.Context, name string) error {
	prepare, ok := faults[name]
	if !ok {
		return fmt.Errorf("unknown fault %q: must be one of %s", name, strings.Join(faultNames(), ", "))
	}
	f, err := prepare(c, ctx)
	if err != nil {
		return err
	}
	fmt.Printf("\n%s: %s\n", name, f.description)
	start := time.Now()
	err = f.inject(ctx)
	if err == nil {
		err = c.waitForReports(ctx, f, start)
	}
	start = time.Now()
	if err := errors.Join(err, f.heal(ctx)); err != nil {
		return err
	}
	if err := c.waitHealthy(ctx); err != nil {
		return fmt.Errorf("after the fault: %w", err)
	}
	fmt.Printf("  all members are ready and no alert fires, %v after the end of the fault\n", time.Since(start).Round(100*time.Millisecond))
	return nil
}
