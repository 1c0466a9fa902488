// Command fleet runs a fleet of simulated machines on three members with TLS and one token. Each
// machine has its own Go client, reports its configuration, registers an instance, follows a
// service, and waits for a lock. The fleet passes a change of the configuration, a deployment, a
// killed leader and a rolling restart. The program prints the costs of each phase, and fails if a
// lease is lost or 'concord doctor' finds a problem. It needs Linux.
//
//	go run ./fleet -machines 200,2000 -etcd build
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"runtime/pprof"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// timeout limits each wait for the cluster or the fleet.
const timeout = 2 * time.Minute

// settings contains the values of the flags.
type settings struct {
	cluster.Workspace
	sizes       []int
	etcd        string
	onlyEtcd    bool
	profiles    string
	memoryLimit string
	memberFlags string
	memberCores int
	memberNice  int
	slowdown    int
	workers     int
	pace        int
	largeEvery  int
	idle, ttl   time.Duration

	clientLog *os.File
}

func main() {
	s := settings{sizes: []int{200, 2000}}
	s.AddFlags()
	flag.Func("machines", "comma-separated sizes of the fleet (default 200,2000)", s.parseSizes)
	flag.StringVar(&s.etcd, "etcd", "", "also run each fleet on this etcd program; 'build' builds the version in go.mod")
	flag.BoolVar(&s.onlyEtcd, "only-etcd", false, "with -etcd: omit the runs on Concord")
	flag.StringVar(&s.profiles, "profiles", "", "save heap, goroutine and CPU profiles of the idle members in this directory, "+
		"and a CPU profile of the clients; the members then sample their heap more often, which costs CPU time and memory")
	flag.StringVar(&s.memoryLimit, "memory-limit", "", "memory limit of each Concord member, such as 512MiB; it also limits the garbage")
	flag.StringVar(&s.memberFlags, "member-flags", "", "further flags of each Concord member, separated by spaces")
	flag.IntVar(&s.memberCores, "member-cores", 0, "limit each member to this number of cores with a cgroup, which needs root; "+
		"with -slowdown, a core is that share of a real one")
	flag.IntVar(&s.memberNice, "member-nice", 5, "niceness of the members without -member-cores; "+
		"with 0, the one process of all clients runs short of CPU time before they do")
	flag.IntVar(&s.slowdown, "slowdown", 1, "build the members and the clients with clocks that are this many times slower; "+
		"all durations and rates then refer to these clocks, and -binary is ignored")
	flag.IntVar(&s.workers, "workers", 0, "spread Concord's clients over this many further processes, each with its own limit of open files")
	isWorker := flag.Bool("worker", false, "be one of these processes")
	flag.IntVar(&s.pace, "pace", 40, "machines that start per second")
	flag.IntVar(&s.largeEvery, "large-every", 10, "one of this many machines follows the large service")
	flag.DurationVar(&s.idle, "idle", 30*time.Second, "duration of the phases 'idle' and 'one member down'")
	flag.DurationVar(&s.ttl, "ttl", coord.DefaultTTL, "TTL of the registrations and the locks, in whole seconds")
	flag.Parse()
	debug.SetGCPercent(200) // the clients should leave as much CPU time as possible to the members
	run := s.run
	if *isWorker {
		run = runWorker
	}
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, err) // package log writes to the log file of the clients
		os.Exit(1)
	}
}

func (s *settings) parseSizes(list string) error {
	s.sizes = nil
	for text := range strings.SplitSeq(list, ",") {
		size, err := strconv.Atoi(text)
		if err != nil || size < 2 {
			return fmt.Errorf("%q is not a number of at least 2", text)
		}
		s.sizes = append(s.sizes, size)
	}
	return nil
}

func (s *settings) run(ctx context.Context) error {
	if min(s.pace, s.largeEvery, s.slowdown) < 1 || s.idle <= 0 {
		return errors.New("-pace, -large-every, -slowdown and -idle must be positive")
	}
	if s.slowdown > 1 && s.etcd != "" {
		return errors.New("-slowdown cannot be combined with -etcd")
	}
	if s.slowdown > 1 && slowed == "" {
		return s.restartSlowed(ctx)
	}
	if slowed != "" {
		if err := checkSlowdown(s.slowdown); err != nil {
			return err
		}
	}
	if err := s.prepare(ctx); err != nil {
		return err
	}
	clientLog, err := os.Create(filepath.Join(s.Dir, "clients.log"))
	if err != nil {
		return err
	}
	defer clientLog.Close()
	s.clientLog = clientLog
	slog.SetDefault(slog.New(slog.NewTextHandler(clientLog, nil)))
	fmt.Print(legend)
	if s.slowdown > 1 {
		fmt.Printf("- All clocks were %d times slower. Durations, rates and cores refer to them.\n", s.slowdown)
	}
	if s.memberCores == 0 {
		fmt.Printf("- The members ran with the niceness %d.\n", s.memberNice)
	}
	if s.profiles != "" {
		stop, err := profileClients(s.profiles)
		if err != nil {
			return err
		}
		defer stop()
	}
	var errs []error
	for _, size := range s.sizes {
		if !s.onlyEtcd {
			errs = append(errs, s.measure(ctx, "concord", size, new(concordStore)))
		}
		if s.etcd != "" {
			errs = append(errs, s.measure(ctx, "etcd", size, &etcdStore{program: s.etcd}))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("%w\ndata and logs: %s", err, s.Dir)
	}
	return s.Remove()
}

// profileClients creates the directory of the profiles, and records the CPU time of this process.
func profileClients(dir string) (stop func(), err error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	file, err := os.Create(filepath.Join(dir, "clients-cpu.pprof"))
	if err != nil {
		return nil, err
	}
	if err := pprof.StartCPUProfile(file); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return func() {
		pprof.StopCPUProfile()
		_ = file.Close() // the profile is only for analysis
	}, nil
}

// prepare builds the programs, and creates the keys that both stores use.
func (s *settings) prepare(ctx context.Context) error {
	if err := s.Prepare(ctx); err != nil {
		return err
	}
	if s.etcd == "build" {
		s.etcd = filepath.Join(s.Dir, "etcd")
		if err := cluster.BuildEtcd(ctx, s.etcd, "-ldflags=-s -w"); err != nil {
			return err
		}
	}
	_, err := cluster.Run(s.Program, "init", s.keyFile(""), "--host", "127.0.0.1")
	return err
}

// keyFile returns the path of a file that 'concord init' has created.
func (s *settings) keyFile(name string) string { return filepath.Join(s.Dir, "keys", name) }

// measure runs one fleet on a new cluster. After a failure, it still prints the completed phases.
func (s *settings) measure(ctx context.Context, name string, size int, st store) error {
	b := &benchmark{settings: s, name: fmt.Sprintf("%s-%d", name, size), store: st}
	b.fleet = newFleet(plan{machines: size, largeEvery: s.largeEvery})
	fmt.Printf("\n## %s with %d machines\n\n%s\n\n", name, size, b.fleet.plan)
	err := b.run(ctx)
	b.print()
	if err := errors.Join(append(b.failures, err)...); err != nil {
		return fmt.Errorf("%s with %d machines: %w", name, size, err)
	}
	fmt.Println("\nNo lease was lost.")
	return nil
}
