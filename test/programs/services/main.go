//go:build linux

// Command services tests service discovery with real processes: three members, instances of
// services, and real DNS clients and proxies. The command needs root, iproute2 and Debian.
//
//	go -C test/programs run ./services                    all parts except retention and the benchmarks
//	go -C test/programs run ./services -quick             the guarantees, in about 40 seconds
//	go -C test/programs run ./services -parts faults -duration 10m -seed 2
//
// All processes run in private network, mount and PID namespaces. Therefore, the test can use the
// addresses, ports and files that the manual names, and the test does not change the machine.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// options are the flags.
type options struct {
	cluster.Workspace
	parts    []part
	duration time.Duration
	ttl      time.Duration
	seed     uint64
}

// part is a test or benchmark that the user can select by name. Each one runs on a new cluster.
type part struct {
	name, about string
	run         func(*test, context.Context) error
	// The Debian packages and the Go programs that this test needs. The names of the programs are
	// keys of the map goPrograms.
	packages, programs []string
}

var parts = []part{
	{name: "faults", about: "stop members and instances, and count the violations of the guarantees", run: (*test).faults},
	{name: "quorum", about: "query each member without a quorum", run: (*test).quorum},
	{name: "mass-failure", about: "kill most instances of a service", run: (*test).massFailure},
	{name: "checks", about: "run health checks while the leader is killed", run: (*test).healthChecks},
	{
		name: "clients", about: "find services with real clients while members and instances are killed", run: (*test).clients,
		packages: []string{"bind9-dnsutils", "dnsmasq-base", "systemd-resolved", "prometheus", "nginx", "haproxy"}, programs: []string{"coredns"},
	},
	{
		name: "records", about: "query each type of record through resolvers", run: (*test).records,
		packages: []string{"dnsmasq-base", "unbound"},
	},
	{
		name: "partition", about: "use resolvers and HAProxy while one member or all members have no leader", run: (*test).partition,
		packages: []string{"dnsmasq-base", "unbound", "haproxy", "nftables"}, programs: []string{"coredns"},
	},
	{
		name: "proxies", about: "use nginx and HAProxy with weights, failed instances and stopped members", run: (*test).proxyFaults,
		packages: []string{"nginx", "haproxy"},
	},
	{
		name: "templates", about: "send requests through nginx and HAProxy while instances are disabled and stopped", run: (*test).templates,
		packages: []string{"nginx", "haproxy", "socat"},
	},
	{
		name: "rollout", about: "send requests through nginx while a change restarts the instances in turn", run: (*test).rollout,
		packages: []string{"nginx", "curl"},
	},
	{name: "bench-template", about: "measure the delay of 'concord template' with 1,000 instances", run: (*test).benchTemplate},
	{
		name: "bench-dns", about: "compare DNS queries per second with CoreDNS on etcd", run: (*test).benchDNS,
		packages: []string{"dnsperf"}, programs: []string{"coredns", "etcd"},
	},
	{name: "bench-leases", about: "measure the CPU time of the leader with 50,000 instances", run: (*test).benchLeases},
	{name: "retention", about: "wait five minutes for the end of a mass failure", run: (*test).retention},
}

const (
	quickParts   = "faults,quorum,mass-failure,checks"
	defaultParts = quickParts + ",clients,records,partition,proxies,templates,rollout"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	var err error
	switch {
	case len(os.Args) > 1 && os.Args[1] == instanceArgument:
		err = runInstance(ctx, os.Args[2:])
	case len(os.Args) > 1 && os.Args[1] == sandboxArgument:
		err = runParts(ctx, parseFlags(os.Args[2:]))
	default:
		err = run(ctx, parseFlags(os.Args[1:]))
	}
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "services:", err)
		os.Exit(1)
	}
}

// parseFlags ends the process if a flag is invalid.
func parseFlags(args []string) (o options) {
	o.AddFlags()
	usage := "parts to run, separated by commas:"
	for _, p := range parts {
		usage += fmt.Sprintf("\n  %-13s %s", p.name, p.about)
	}
	names := flag.String("parts", defaultParts, usage+"\n")
	quick := flag.Bool("quick", false, "use the defaults -parts "+quickParts+" -duration 12s")
	flag.DurationVar(&o.duration, "duration", 2*time.Minute, "duration of the part faults")
	flag.DurationVar(&o.ttl, "ttl", 3*time.Second, "TTL of the instances")
	flag.Uint64Var(&o.seed, "seed", 1, "seed of the faults")
	_ = flag.CommandLine.Parse(args) // Parse exits after an error
	if *quick {
		*names, o.duration = quickParts, 12*time.Second
		_ = flag.CommandLine.Parse(args) // explicit flags replace these defaults
	}
	var err error
	if o.duration <= 0 || o.ttl < time.Second || flag.NArg() > 0 {
		err = errors.New("-duration must be positive, -ttl must be at least 1s, and arguments are not allowed")
	}
	for name := range strings.SplitSeq(*names, ",") {
		if i := slices.IndexFunc(parts, func(p part) bool { return p.name == name }); i >= 0 {
			o.parts = append(o.parts, parts[i])
		} else {
			err = fmt.Errorf("unknown part %q; -help lists the parts", name)
		}
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "services:", err)
		os.Exit(2)
	}
	return o
}

// run installs the programs that the tests need, and then runs the tests in a sandbox. The
// installation happens outside the sandbox, because the sandbox has no network.
func run(ctx context.Context, o options) error {
	if os.Geteuid() != 0 {
		return errors.New("this program must run as root, because it creates Linux namespaces")
	}
	if err := o.Prepare(ctx); err != nil {
		return err
	}
	env, err := install(ctx, &o)
	if err == nil {
		err = runInSandbox(ctx, env, append(os.Args[1:], "-dir", o.Dir))
	}
	if err != nil {
		return fmt.Errorf("random seed %d: %w (data and logs are in %s)", o.seed, err, o.Dir)
	}
	return o.Remove()
}

// runParts runs the selected tests inside the sandbox. It continues after a failed test.
func runParts(ctx context.Context, o options) error {
	if err := prepareSandbox(); err != nil {
		return err
	}
	var failed []string
	for _, p := range o.parts {
		fmt.Printf("== %s: %s\n", p.name, p.about)
		began := time.Now()
		if err := runPart(ctx, o, p); err != nil {
			failed = append(failed, p.name)
			fmt.Printf("FAILED: %v\n\n", err)
		} else {
			fmt.Printf("passed in %v\n\n", time.Since(began).Round(time.Second))
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	if len(failed) > 0 {
		return fmt.Errorf("failed parts: %s", strings.Join(failed, ", "))
	}
	return nil
}
