// Command network compares servers over the network with etcd's Go client: Concord and etcd in one
// run, in alternating rounds. Every member is a process. The command prints operations per second,
// latencies, and the servers' CPU time per operation, which varies least between runs.
//
//	go run ./network -concord ../../bin/concord -members 1 -clients 1,100,1000 -ops put,get
//
// The command builds etcd from its Go module unless -etcd specifies a program.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"maps"
	"math"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/cli/bench"
)

// settings contains the values of the flags.
type settings struct {
	programs       map[string]string // by name of the store's program, see kind
	stores, ops    []string
	releases       []string // commits, which are also the names of their stores
	clients, conns []int
	members        int
	rounds, turns  int
	value, keys    int
	duration       time.Duration
	tls            bool
	fresh          bool
	together       bool
	dir            string
	only           string // part of the names of the rows to measure
	prefix         string // of the keys that are written and read
	// The numbers of watchers and leases, and the number of gRPC streams that they share.
	watchers, leases, streams int
	ttl                       time.Duration
}

func main() {
	var s settings
	var stores, ops, clients, conns, concord, etcd, baseline, peers string
	flag.StringVar(&concord, "concord", "concord", "path of the concord program, or a comma-separated list of builds; with -fresh each restart uses the next build, because the position of functions in a program changes the results by about 1 %")
	flag.StringVar(&etcd, "etcd", "", "path of the etcd program; if empty, etcd is built from its Go module")
	flag.StringVar(&baseline, "baseline", "", "path of the concord program for the store baseline, or a comma-separated list of builds")
	flag.StringVar(&stores, "stores", "concord,etcd", "comma-separated list of stores: minimal (a server that stores no keys); concord, etcd, baseline, each also with the suffix -tls, -auth (a user with a password), -token (an access token), -own (Concord's Go client, with one connection per member), -nohistory or -observed (all metrics are read every 5 s, 1 % of the calls are traced), for example concord-tls; the first store is compared with each other store")
	flag.StringVar(&ops, "ops", "put,get", "comma-separated list of operations: "+strings.Join(opNames(), ", ")+", stream, watchers, leases, fanout, fanout-steady, fanout-large; or one of "+strings.Join(slices.Sorted(maps.Keys(pacedLoads)), ", "))
	flag.StringVar(&clients, "clients", "1,100,1000", "comma-separated list: numbers of concurrent callers, each measured separately")
	flag.StringVar(&conns, "conns", "100", "comma-separated list: maximum numbers of connections that the callers share, each measured separately")
	flag.IntVar(&s.members, "members", 1, "number of members of each cluster")
	flag.IntVar(&s.rounds, "rounds", 5, "number of measurements per store; the stores alternate")
	flag.IntVar(&s.turns, "turns", 1, "number of parts per round; the stores alternate after each part, which reduces the influence of other load on the machine")
	flag.IntVar(&s.value, "value", 256, "bytes per value")
	flag.IntVar(&s.keys, "keys", 100_000, "number of keys that are written and read")
	flag.DurationVar(&s.duration, "duration", 5*time.Second, "duration of one measurement")
	flag.IntVar(&s.watchers, "watchers", 100_000, "number of watchers for -ops watchers")
	flag.IntVar(&s.leases, "leases", 100_000, "number of leases for -ops leases")
	flag.IntVar(&s.streams, "streams", 300, "number of gRPC streams that the watchers or leases share")
	flag.DurationVar(&s.ttl, "ttl", time.Minute, "TTL of the leases, which are renewed every third of it")
	flag.BoolVar(&s.tls, "tls", false, "use TLS between clients and servers for all stores")
	flag.BoolVar(&s.fresh, "fresh", false, "restart all members before each round; the speed of two processes of the same program differs by a few percent")
	flag.BoolVar(&s.together, "together", false, "measure all stores at the same time instead of alternately; other load on the machine then affects all stores equally, so that differences of 1 % in CPU time per operation are visible")
	flag.StringVar(&peers, "peers", "", "print a table of the ratios of Concord to etcd: main for the main rows, all for all rows; ignores -stores, -ops, -members, -clients, -value and -keys")
	flag.Func("releases", "print a table of the ratios of Concord to etcd and to these comma-separated commit hashes, newest first; ignores the same flags as -peers", func(list string) error {
		s.releases = strings.Split(list, ",")
		return nil
	})
	flag.StringVar(&s.only, "rows", "", "with -peers or -releases: measure only the rows whose name contains this text")
	flag.StringVar(&s.dir, "dir", "", "data directory on a real disk, not in memory (default: a temporary directory)")
	flag.Parse()
	debug.SetGCPercent(800) // the clients should leave as much CPU time as possible to the servers
	s.programs = map[string]string{"concord": concord, "etcd": etcd, "baseline": baseline}
	s.stores, s.ops = strings.Split(stores, ","), strings.Split(ops, ",")
	s.clients, s.conns = numbers("clients", clients), numbers("conns", conns)
	if s.turns < 1 {
		log.Fatalf("invalid -turns %d: must be at least 1", s.turns)
	}
	if peers != "" && peers != "main" && peers != "all" {
		log.Fatalf("invalid -peers %q: must be main or all", peers)
	}
	if err := s.run(context.Background(), peers); err != nil {
		log.Fatal(err)
	}
}

// numbers parses the value of a flag, which is a list of positive numbers that are separated by
// commas. The first argument is the name of the flag.
func numbers(name, list string) (all []int) {
	for text := range strings.SplitSeq(list, ",") {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 {
			log.Fatalf("invalid -%s %q: %q is not a positive number", name, list, text)
		}
		all = append(all, n)
	}
	return all
}

// run benchmarks the selected operations. With the flag -peers or -releases, it instead prints a table that compares Concord with etcd
// or with earlier commits.
func (s *settings) run(ctx context.Context, peers string) (err error) {
	if s.dir == "" {
		if s.dir, err = os.MkdirTemp("", "concord-network-"); err != nil {
			return err
		}
		defer os.RemoveAll(s.dir)
	}
	if s.programs["etcd"] == "" && slices.ContainsFunc(s.stores, func(name string) bool { return programOf(name) == "etcd" }) {
		if s.programs["etcd"], err = s.build(ctx, "etcd", "go.etcd.io/etcd/server/v3"); err != nil {
			return err
		}
	}
	if s.releases != nil {
		return s.measureReleases(ctx)
	}
	if peers != "" || slices.Contains(s.stores, minimal) {
		if s.programs[minimal], err = s.build(ctx, "minimal-server", "./minimal/server"); err != nil {
			return err
		}
	}
	if peers != "" {
		s.value, s.keys, s.conns = 256, 100_000, []int{100}
		return s.measurePeers(ctx, peers == "all")
	}
	if _, ok := pacedLoads[s.ops[0]]; ok && len(s.ops) == 1 {
		results, err := s.measurePaced(ctx, s.stores, s.ops[0])
		for i, rounds := range results {
			fmt.Printf("%s  %-12s %s\n", s.ops[0], s.stores[i], formatPaced(rounds))
		}
		return err
	}
	return s.measureOps(ctx)
}

// measureOps starts a cluster of each store, and measures the selected operations.
func (s *settings) measureOps(ctx context.Context) (err error) {
	var clusters []*servers
	defer func() {
		for _, c := range clusters {
			c.stop()
		}
	}()
	for _, name := range s.stores {
		c, err := s.start(ctx, name)
		if c != nil {
			clusters = append(clusters, c)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	how := "alternating"
	if s.together {
		how = "all at the same time"
	}
	fmt.Printf("members %d, value %d B, keys %d, %d rounds of %v, %s\n", s.members, s.value, s.keys, s.rounds, s.duration, how)
	for _, op := range s.ops {
		switch op {
		case "stream":
			err = s.measureRangeStream(ctx, clusters)
		case "watchers":
			err = s.measureWatchers(ctx, clusters)
		case "leases":
			err = s.measureLeases(ctx, clusters)
		case "fanout", "fanout-steady", "fanout-large":
			var results [][]result
			if results, err = s.measureFanout(ctx, clusters, op); err == nil {
				f := fanouts[op]
				report(clusters, results, fmt.Sprintf("%-13s %d watchers of one key, %d puts", op, f.watchers, f.puts))
			}
		default:
			err = s.compare(ctx, clusters, op)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// compare measures one operation on every cluster, for each number of callers and connections.
func (s *settings) compare(ctx context.Context, clusters []*servers, op string) error {
	for _, callers := range s.clients {
		last := 0
		for _, conns := range s.conns {
			conns = min(conns, callers)
			if conns == last {
				continue
			}
			last = conns
			results, err := s.alternate(ctx, clusters, op, load{callers, conns})
			if err != nil {
				return err
			}
			report(clusters, results, fmt.Sprintf("%-10s %5d clients %4d conns", op, callers, conns))
		}
	}
	return nil
}

// alternate runs the benchmark op on each cluster in turn, for s.rounds rounds. It returns one list of results per cluster.
func (s *settings) alternate(ctx context.Context, clusters []*servers, op string, l load) ([][]result, error) {
	results := make([][]result, len(clusters))
	order := indices(len(clusters))
	for range s.rounds {
		if err := s.refresh(ctx, clusters); err != nil {
			return nil, err
		}
		if err := s.round(ctx, clusters, order, op, l, results); err != nil {
			return nil, err
		}
	}
	return results, nil
}

// round runs one round of a benchmark, and appends one result for each cluster. It divides the
// round into short intervals, in which the clusters are measured in turn. s.turns is the number of
// intervals per cluster.
func (s *settings) round(ctx context.Context, clusters []*servers, order []int, op string, l load, results [][]result) error {
	seen, errs := make([]measurement, len(clusters)), make([]error, len(clusters))
	for range s.turns {
		var all sync.WaitGroup
		for _, i := range order {
			all.Go(func() {
				m, err := s.measure(ctx, clusters[i], op, l, s.duration/time.Duration(s.turns))
				if err != nil {
					errs[i] = fmt.Errorf("%s: %s: %w", clusters[i].name, op, err)
				}
				seen[i].add(m)
			})
			if !s.together {
				all.Wait()
			}
		}
		all.Wait()
		if err := errors.Join(errs...); err != nil {
			return err
		}
		slices.Reverse(order) // so that no cluster is always measured first
	}
	for i := range seen {
		results[i] = append(results[i], seen[i].result())
	}
	return nil
}

// warmUp is the time that members run before a measurement. It is longer than the
// interval of 5 s of their periodic tasks, so that each task has run once.
const warmUp = 6 * time.Second

// refresh restarts and warms up all members if the flag -fresh is set.
func (s *settings) refresh(ctx context.Context, clusters []*servers) error {
	if !s.fresh {
		return nil
	}
	for _, c := range clusters {
		if err := c.restart(ctx); err != nil {
			return fmt.Errorf("%s: restart: %w", c.name, err)
		}
		if _, err := s.measure(ctx, c, "get", load{len(c.conns), len(c.conns)}, warmUp); err != nil {
			return fmt.Errorf("%s: warm up: %w", c.name, err)
		}
	}
	return nil
}

// report prints the median results of each cluster, and the ratios between the results of the first
// cluster and each other cluster.
func report(clusters []*servers, results [][]result, what string) {
	for i, c := range clusters {
		fmt.Printf("%s  %-12s %8.0f ops/s  p50 %-8v p99 %-8v  %6.1f µs server CPU/op  %5.1f switches/op\n", what, c.name,
			median(results[i], func(r result) float64 { return r.rate }),
			time.Duration(median(results[i], func(r result) float64 { return float64(r.p50) })).Round(10*time.Microsecond),
			time.Duration(median(results[i], func(r result) float64 { return float64(r.p99) })).Round(10*time.Microsecond),
			median(results[i], func(r result) float64 { return r.cpu }),
			median(results[i], func(r result) float64 { return r.switches }))
	}
	for i, c := range clusters[1:] {
		var rates, cpu []float64
		for round, other := range results[i+1] {
			rates = append(rates, results[0][round].rate/other.rate)
			cpu = append(cpu, results[0][round].cpu/other.cpu)
		}
		fmt.Printf("%s  %s to %s: ops/s %s, CPU/op %s\n", what, clusters[0].name, c.name, formatRatios(rates), formatRatios(cpu))
	}
}

// formatRatios formats the median, the minimum and the maximum of ratios. For ten or more ratios,
// it adds their geometric mean with its 95 % confidence interval. The arithmetic mean would be
// biased: for two equally fast stores, the ratios 2 and 0.5 are equally likely, but their
// arithmetic mean is above 1.
func formatRatios(ratios []float64) string {
	spread, n := bench.SpreadOf(ratios), len(ratios)
	interval := ""
	if n >= 10 {
		logs := make([]float64, n)
		for i, r := range ratios {
			logs[i] = math.Log(r)
		}
		mean, half := meanInterval(logs)
		interval = fmt.Sprintf(", mean %.3f, %.3f to %.3f", math.Exp(mean), math.Exp(mean-half), math.Exp(mean+half))
	}
	return fmt.Sprintf("%.2f (rounds %.2f to %.2f%s)", spread.Median, spread.Min, spread.Max, interval)
}

// meanInterval returns the mean, and half the width of the mean's 95 % confidence interval. It uses
// 2.1 as the critical value of Student's t-distribution. For 18 or more values, this is correct or
// slightly too large.
func meanInterval(values []float64) (mean, half float64) {
	n := float64(len(values))
	sum, squares := 0.0, 0.0
	for _, v := range values {
		sum += v
	}
	for _, v := range values {
		squares += (v - sum/n) * (v - sum/n)
	}
	return sum / n, 2.1 * math.Sqrt(squares/(n-1)/n)
}

func median[R any](all []R, of func(R) float64) float64 {
	var v []float64
	for _, r := range all {
		v = append(v, of(r))
	}
	return bench.SpreadOf(v).Median
}

func indices(n int) (all []int) {
	for i := range n {
		all = append(all, i)
	}
	return all
}
