package main

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// releaseRow is one benchmark in the table that compares Concord with its earlier commits and with
// etcd (flag -releases).
type releaseRow struct {
	name    string
	layouts []layout
	stores  []string // the first one is compared with the others
	measure measureRound
}

// measureRound is a function that runs a benchmark once on a cluster. The result has no latencies
// if the benchmark does not measure them.
type measureRound func(context.Context, *servers) (result, error)

func (s *settings) releaseRows() []releaseRow {
	const many = "--clients 100 --conns 10 "
	one, three := []layout{{members: 1}}, []layout{{members: 3}}
	both := slices.Concat(one, three)
	all := slices.Concat([]string{"concord"}, s.releases, []string{"etcd"})
	own := []string{"concord", "etcd"}
	last := all[:1+min(1, len(s.releases))]
	rows := []releaseRow{
		{"put, 1 caller", three, all, s.etcdClient(put, 1)},
		{"put, 3 callers", three, all, s.etcdClient(put, 3)},
		{"put, 99 callers", three, all, s.etcdClient(put, 99)},
		{"benchmark put", one, all, s.etcdTool(20_000, many+"put --total 20000 --val-size 256 --key-space-size 10000")},
		{"benchmark range", both, all, s.etcdTool(20_000, many+"range ready --total 20000")},
		{"benchmark lease-keepalive", one, all, s.etcdTool(15_000, many+"lease-keepalive --total 15000")},
		{"benchmark watch", both, all, s.etcdTool(300_000, "--clients 10 --conns 10 watch --put-total 300 --streams 10 --watch-per-stream 100")},
		{"1,000 watches, 100 puts per second", one, last, steadyEvents},
		{"own Go client, put", both, own, s.ownClient("put", put)},
		{"own Go client, get", both, own, s.ownClient("get", get)},
		{"concord bench put", both, last, s.benchCommand("put", 1000)},
		{"concord bench get", both, last, s.benchCommand("get", 1000)},
	}
	return slices.Concat(rows, s.secureRows(all), s.distanceRows(all))
}

// measureReleases compares Concord with earlier commits and with etcd.
func (s *settings) measureReleases(ctx context.Context) (err error) {
	if err := s.buildEtcd(ctx); err != nil {
		return err
	}
	if s.programs["benchmark"], err = s.build(ctx, "benchmark", "go.etcd.io/etcd/v3/tools/benchmark"); err != nil {
		return err
	}
	for _, commit := range s.releases {
		s.programs[commit] = filepath.Join(s.dir, "concord-"+commit)
		if err := cluster.BuildCommit(ctx, commit, filepath.Join(s.dir, "source-"+commit), s.programs[commit]); err != nil {
			return err
		}
	}
	fmt.Printf("Each ratio divides the value of Concord by the other value: the median and the range of %d alternating rounds.\n\n", s.rounds)
	fmt.Println("| members | load | compared with | per second | throughput ratio | CPU time in µs | CPU time ratio " +
		"| context switches | median latency in ms | 99th percentile in ms |")
	fmt.Println("|---|---|---|---|---|---|---|---|---|---|")
	for _, r := range s.releaseRows() {
		hasComparison := len(r.stores) > 1 // some rows need an earlier commit
		if !hasComparison || !s.rows.MatchString(r.name) {
			continue
		}
		for _, l := range r.layouts {
			if err := s.compareStores(ctx, r, l, nil); err != nil {
				return fmt.Errorf("%s: %w", r.name, err)
			}
		}
	}
	lines, err := s.measureOtherRows(ctx)
	if len(lines) > 0 {
		fmt.Println("\n| measurement | Concord | etcd | ratio |\n|---|---|---|---|\n" + strings.Join(lines, "\n"))
	}
	return err
}

// measureOtherRows returns the rows of the second table, which compares Concord only with etcd.
func (s *settings) measureOtherRows(ctx context.Context) (lines []string, err error) {
	if s.rows.MatchString("concord get") {
		if lines, err = s.measureStart(ctx); err != nil {
			return nil, err
		}
	}
	if s.rows.MatchString("memory") {
		if lines, err = s.measureLists(ctx, lines); err != nil {
			return nil, err
		}
	}
	for _, fault := range leaderFaults {
		if !s.rows.MatchString(fault.row) {
			continue
		}
		measured, err := s.measureFailover(ctx, fault)
		if err != nil {
			return nil, err
		}
		lines = append(lines, measured...)
	}
	return lines, nil
}

// compareStores runs one benchmark against each store, and prints the results. The argument
// "clusters" is for recursive calls; pass nil.
func (s *settings) compareStores(ctx context.Context, r releaseRow, l layout, clusters []*servers) error {
	// Start a new cluster for each store. If benchmarks shared their clusters, a faster store would
	// begin the next benchmark with more data.
	if len(clusters) < len(r.stores) {
		return s.withCluster(ctx, r.stores[len(clusters)], l, func(ctx context.Context, c *servers) error {
			return s.compareStores(ctx, r, l, append(clusters, c))
		})
	}
	results := make([][]result, len(clusters))
	for round := range s.rounds {
		for n := range clusters {
			i := (round + n) % len(clusters)
			measured, err := r.measure(ctx, clusters[i])
			if err != nil {
				return fmt.Errorf("%s: %w", clusters[i].name, err)
			}
			results[i] = append(results[i], measured)
		}
	}
	for i := 1; i < len(results); i++ {
		fmt.Printf("| %d | %s | %s | %s |\n", l.members, r.name, r.stores[i], compareCells(results[0], results[i]))
	}
	if s.profiles != "" { // after the rounds, because a profile costs CPU time
		return s.saveProfiles(ctx, r, clusters[0])
	}
	return nil
}

func compareCells(own, other []result) string {
	rate, cpu := func(r result) float64 { return r.rate }, func(r result) float64 { return r.cpu }
	switches := func(r result) float64 { return r.switches }
	latency := "not measured | not measured"
	if own[0].p50 > 0 {
		p50, p99 := func(r result) float64 { return r.p50.Seconds() * 1000 }, func(r result) float64 { return r.p99.Seconds() * 1000 }
		latency = fmt.Sprintf("%.1f / %.1f | %.1f / %.1f", median(own, p50), median(other, p50), median(own, p99), median(other, p99))
	}
	return fmt.Sprintf("%.0f / %.0f | %s | %.1f / %.1f | %s | %.3g / %.3g | %s",
		median(own, rate), median(other, rate), ratioOf(own, other, rate),
		median(own, cpu), median(other, cpu), ratioOf(own, other, cpu),
		median(own, switches), median(other, switches), latency)
}
