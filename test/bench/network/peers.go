package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/cli/bench"
)

// row is one benchmark in the table that compares Concord with etcd (flag -peers).
type row struct {
	name    string
	members int
	op      string
	load    load
	value   int  // bytes per value
	keys    int  // number of keys of this size
	more    bool // only measured with -peers all
	// noMinimal is true if the operation cannot run on the baseline server in test/bench/minimal.
	noMinimal bool
}

var rows = []row{
	{name: "put, 1 client", members: 1, op: "put", load: load{1, 1}, value: 256},
	{name: "put, 100 clients", members: 1, op: "put", load: load{100, 10}, value: 256},
	{name: "put, 1,000 clients", members: 1, op: "put", load: load{1000, 100}, value: 256, more: true},
	{name: "get, 1 client", members: 1, op: "get", load: load{1, 1}, value: 256, more: true},
	{name: "get, 100 clients", members: 1, op: "get", load: load{100, 10}, value: 256},
	{name: "first 10 of 100,000 keys", members: 1, op: "limit", load: load{10, 10}, value: 256, noMinimal: true},
	{name: "first 10 of 100,000 keys at an old revision", members: 1, op: "limit-old", load: load{10, 10}, value: 256, noMinimal: true},
	{name: "1,000 keys by prefix", members: 1, op: "prefix", load: load{10, 10}, value: 256, noMinimal: true},
	{name: "renewal of a lease, 100 clients", members: 1, op: "keepalive", load: load{100, 10}, value: 256},
	{name: "1,000 renewals on one stream, 10 clients", members: 1, op: "keepalive-stream", load: load{10, 10}, value: 256},
	{name: "events: 1,000 watches of one key, 100 puts at once", members: 1, op: "fanout", value: 256},
	{name: "events: 1,000 watches of one key, 100 puts per second", members: 1, op: "fanout-steady", value: 256},
	{name: "events: 100,000 watches of one key, 20 puts at once", members: 1, op: "fanout-large", value: 256, more: true},
	// The large values are last, because their snapshots and compactions would slow down the next benchmark.
	{name: "put of 64 KiB, 10 clients", members: 1, op: "put", load: load{10, 10}, value: 64 << 10, keys: 500},
	{name: "get of 64 KiB, 10 clients", members: 1, op: "get", load: load{10, 10}, value: 64 << 10, keys: 500},
	{name: "put of 1 MiB, 10 clients", members: 1, op: "put", load: load{10, 10}, value: 1 << 20, keys: 50, more: true},
	{name: "get of 1 MiB, 10 clients", members: 1, op: "get", load: load{10, 10}, value: 1 << 20, keys: 50, more: true},
	{name: "put, 1 client", members: 3, op: "put", load: load{1, 1}, value: 256},
	{name: "put, 100 clients", members: 3, op: "put", load: load{100, 10}, value: 256},
	{name: "get, 100 clients", members: 3, op: "get", load: load{100, 10}, value: 256},
	{name: "renewal of a lease, 100 clients", members: 3, op: "keepalive", load: load{100, 10}, value: 256, more: true},
	{name: "events: 1,000 watches of one key, 100 puts at once", members: 3, op: "fanout", value: 256, more: true, noMinimal: true},
}

// minimal is the store name of the server in the directory minimal/server. This server does only the unavoidable work, so it shows the best
// result that any store can reach in a benchmark.
const minimal = "minimal"

// stores returns the names of the stores, such as Concord and etcd, on which the benchmark r runs.
func (r row) stores() []string {
	if r.noMinimal {
		return peerStores
	}
	return append(slices.Clone(peerStores), minimal)
}

// selects reports whether to run the benchmark r. If all is true, slow benchmarks are included.
func (s *settings) selects(r row, all bool) bool {
	return (all || !r.more) && strings.Contains(r.name, s.only)
}

// pacedRows lists the benchmarks that send requests at a fixed rate.
var pacedRows = []row{
	{name: "5,000 connections renew a lease with 10 keys every 10 s", members: 3, op: "renewals", noMinimal: true},
	{name: "heartbeats of 10,000 Kubernetes nodes", members: 1, op: "heartbeats"},
	{name: "heartbeats of 10,000 Kubernetes nodes", members: 3, op: "heartbeats", more: true},
	{name: "heartbeats of 100,000 Kubernetes nodes", members: 1, op: "heartbeats-100k", more: true},
	{name: "heartbeats of 100,000 Kubernetes nodes", members: 3, op: "heartbeats-100k", more: true},
	{name: "heartbeats of 200,000 Kubernetes nodes", members: 1, op: "heartbeats-200k", more: true},
	{name: "heartbeats of 150,000 Kubernetes nodes", members: 3, op: "heartbeats-150k", more: true},
	{name: "heartbeats of 10,000 Kubernetes nodes, leader killed in each round", members: 3, op: "heartbeats-failover", more: true, noMinimal: true},
}

// measurePeers compares Concord with etcd. If all is true, slow benchmarks are included.
func (s *settings) measurePeers(ctx context.Context, all bool) error {
	fmt.Printf("Each ratio is relative to etcd: the median and the range of %d alternating rounds of %v.\n\n", s.rounds, s.duration)
	fmt.Println("| members | operation | Concord | etcd | throughput ratio | CPU time ratio | median latency ratio | minimal server: throughput ratio | CPU time ratio |")
	fmt.Println("|---|---|---|---|---|---|---|---|---|")
	var used []string
	for _, members := range []int{1, 3} {
		more, err := s.measurePeerRows(ctx, members, all)
		if err != nil {
			return err
		}
		used = append(used, more...)
	}
	if err := s.measurePacedRows(ctx, all); err != nil {
		return err
	}
	fmt.Println("\n| resource | Concord | etcd | ratio |\n|---|---|---|---|")
	for _, line := range used {
		fmt.Println(line)
	}
	for _, r := range []struct {
		row
		measure func() ([]string, error)
	}{
		{row{name: "concord get"}, func() ([]string, error) { return s.measureStart(ctx) }},
		{row{name: "embedding program"}, func() ([]string, error) { return s.measureEmbedded(ctx) }},
		{row{name: "resident memory"}, func() ([]string, error) { return s.measureMemory(ctx, 100_000) }},
		{row{name: "resident memory", more: true}, func() ([]string, error) { return s.measureMemory(ctx, 1_000_000) }},
		{row{name: "without requests", more: true}, func() ([]string, error) { return s.measureIdleClients(ctx, 1) }},
		{row{name: "without requests", more: true}, func() ([]string, error) { return s.measureIdleClients(ctx, 3) }},
	} {
		if !s.selects(r.row, all) {
			continue
		}
		lines, err := r.measure()
		if err != nil {
			return err
		}
		for _, line := range lines {
			fmt.Println(line)
		}
	}
	return nil
}

// measurePacedRows runs the benchmarks that send requests at a fixed rate, and prints the results
// as a table.
func (s *settings) measurePacedRows(ctx context.Context, all bool) error {
	fmt.Println("\n| members | load with a fixed rate | Concord | etcd | CPU time ratio | minimal server | CPU time ratio |\n|---|---|---|---|---|---|---|")
	for _, r := range pacedRows {
		if !s.selects(r, all) {
			continue
		}
		own := *s
		own.members = r.members
		results, err := own.measurePaced(ctx, r.stores(), r.op)
		if err != nil {
			return err
		}
		cpu := func(store int) string {
			return ratioToEtcd(results, store, func(r pacedResult) float64 { return r.cpu })
		}
		best := " | "
		if !r.noMinimal {
			best = formatPaced(results[2]) + " | " + cpu(2)
		}
		fmt.Printf("| %d | %s | %s | %s | %s | %s |\n", r.members, r.name, formatPaced(results[0]), formatPaced(results[1]), cpu(0), best)
	}
	return nil
}

// measurePeerRows runs the benchmarks for one cluster size. It returns rows for the table that
// compares resource usage.
func (s *settings) measurePeerRows(ctx context.Context, members int, all bool) (used []string, err error) {
	withIdle := s.selects(row{name: "CPU time without load"}, all)
	if !withIdle && !slices.ContainsFunc(rows, func(r row) bool { return r.members == members && s.selects(r, all) }) {
		return nil, nil
	}
	own := *s
	own.members = members
	if own.dir, err = os.MkdirTemp(s.dir, "peers-"); err != nil {
		return nil, err
	}
	defer os.RemoveAll(own.dir)
	var clusters []*servers
	defer func() {
		for _, c := range clusters {
			c.stop()
		}
	}()
	for _, name := range (row{}).stores() {
		c, err := own.start(ctx, name)
		clusters = append(clusters, c)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	if withIdle {
		idle, err := idleCPU(3, 5*time.Second, clusters[:len(peerStores)]...)
		if err != nil {
			return nil, err
		}
		used = []string{compareLine(fmt.Sprintf("CPU time without load, %d member(s), in %% of a core", members), idle)}
	}
	for _, r := range rows {
		if r.members != members || !s.selects(r, all) {
			continue
		}
		if err := own.measureRow(ctx, clusters[:len(r.stores())], r); err != nil {
			return nil, fmt.Errorf("%s: %w", r.name, err)
		}
	}
	return used, nil
}

func (s *settings) measureRow(ctx context.Context, clusters []*servers, r row) error {
	own := *s
	own.value = r.value
	if r.keys > 0 {
		own.keys, own.prefix = r.keys, fmt.Sprintf("v%d-", r.value)
	}
	var results [][]result
	var err error
	if _, ok := fanouts[r.op]; ok {
		results, err = own.measureFanout(ctx, clusters, r.op)
	} else {
		results, err = own.alternate(ctx, clusters, r.op, r.load)
	}
	if err != nil {
		return err
	}
	rate, cpu := func(r result) float64 { return r.rate }, func(r result) float64 { return r.cpu }
	best := " | "
	if !r.noMinimal {
		best = ratioToEtcd(results, 2, rate) + " | " + ratioToEtcd(results, 2, cpu)
	}
	fmt.Printf("| %d | %s | %.0f/s | %.0f/s | %s | %s | %s | %s |\n", r.members, r.name, median(results[0], rate), median(results[1], rate),
		ratioToEtcd(results, 0, rate), ratioToEtcd(results, 0, cpu), ratioToEtcd(results, 0, func(r result) float64 { return float64(r.p50) }), best)
	return nil
}

// ratioToEtcd formats the ratios of a store's values to those of etcd. results[i][j] is the result of store i in round j.
func ratioToEtcd[R any](results [][]R, store int, value func(R) float64) string {
	return ratioOf(results[store], results[slices.Index(peerStores, "etcd")], value)
}

// ratioOf divides the result of one store by that of another for each benchmark round, and formats these ratios.
func ratioOf[R any](own, other []R, value func(R) float64) string {
	var ratios []float64
	for round := range other {
		ratios = append(ratios, value(own[round])/value(other[round]))
	}
	return shortRatio(ratios)
}

func shortRatio(all []float64) string {
	s := bench.SpreadOf(all)
	return fmt.Sprintf("%.2f (%.2f to %.2f)", s.Median, s.Min, s.Max)
}
