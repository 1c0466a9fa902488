// Command network compares Concord with its earlier commits and with etcd, or with ZooKeeper. It
// prints the figures of docs/contributing/benchmarks.md. Every member is a process, and the stores
// run in alternating rounds.
//
//	go run ./network -concord ../../bin/concord -releases d6a10fdc
//	go run ./network -concord ../../bin/concord -releases= -rows 'TLS: put' -profiles profiles
//	go run ./network -concord ../../bin/concord -zookeeper
//	go run ./network -concord ../../bin/concord -sustained 20m
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/cli/bench"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// settings contains the values of the flags.
type settings struct {
	programs  map[string]string // paths, by the name of a store or tool
	releases  []string          // commits, which are also the names of their stores
	zooKeeper bool
	sustained time.Duration
	rounds    int
	duration  time.Duration
	dir       string
	rows      *regexp.Regexp // matches the names of the rows to measure
	profiles  string         // directory for CPU profiles; empty means no profiles
}

func main() {
	s := settings{rows: regexp.MustCompile("")}
	compareReleases := false
	concord := flag.String("concord", "concord", "path of the concord program")
	flag.Func("releases", "compare Concord with etcd and with these comma-separated commits, if any, newest first", func(list string) error {
		compareReleases = true
		s.releases = strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
		return nil
	})
	flag.BoolVar(&s.zooKeeper, "zookeeper", false, "compare Concord with Debian's ZooKeeper")
	flag.DurationVar(&s.sustained, "sustained", 0, "compare Concord with etcd under steady writes, for this time each")
	flag.IntVar(&s.rounds, "rounds", 5, "number of measurements per store; the stores alternate")
	flag.DurationVar(&s.duration, "duration", 5*time.Second, "duration of one measurement")
	flag.Func("rows", "with -releases: measure only the rows whose name matches this regular expression", func(pattern string) (err error) {
		s.rows, err = regexp.Compile(pattern)
		return err
	})
	flag.StringVar(&s.profiles, "profiles", "", "with -releases: save CPU profiles of Concord's leader and of a follower in this directory")
	flag.StringVar(&s.dir, "dir", "", "data directory on a real disk, not in memory (default: a temporary directory)")
	flag.Parse()
	debug.SetGCPercent(800) // the clients should leave as much CPU time as possible to the servers
	s.programs = map[string]string{"concord": *concord}
	modes := slices.DeleteFunc([]bool{compareReleases, s.zooKeeper, s.sustained > 0}, func(set bool) bool { return !set })
	if len(modes) != 1 {
		log.Fatal("set one of -releases, -zookeeper and -sustained")
	}
	if s.rounds < 1 {
		log.Fatalf("invalid -rounds %d: must be at least 1", s.rounds)
	}
	if err := s.run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func (s *settings) run(ctx context.Context) (err error) {
	if s.dir, err = os.MkdirTemp(s.dir, "concord-network-"); err != nil {
		return err
	}
	defer os.RemoveAll(s.dir)
	if s.zooKeeper {
		return s.withCluster(ctx, "concord", layout{members: 3}, s.compareWithZooKeeper)
	}
	if s.sustained > 0 {
		return s.measureSustained(ctx)
	}
	return s.measureReleases(ctx)
}

// build builds a package without debug information, and returns the path of the program.
func (s *settings) build(ctx context.Context, name, pkg string) (string, error) {
	program := filepath.Join(s.dir, name)
	return program, cluster.Build(ctx, ".", pkg, program, "-ldflags=-s -w")
}

func (s *settings) buildEtcd(ctx context.Context) error {
	s.programs["etcd"] = filepath.Join(s.dir, "etcd")
	return cluster.BuildEtcd(ctx, s.programs["etcd"], "-ldflags=-s -w")
}

func median[R any](all []R, of func(R) float64) float64 {
	var v []float64
	for _, r := range all {
		v = append(v, of(r))
	}
	return bench.SpreadOf(v).Median
}

// ratioOf divides the result of one store by that of another for each benchmark round, and formats
// these ratios.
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

// compareLine formats a row of a table that compares two stores. values[i][j] is the result
// of store i in round j.
func compareLine(name string, values [][]float64) string {
	ratios := make([]float64, len(values[0]))
	for i := range ratios {
		ratios[i] = values[0][i] / values[1][i]
	}
	slices.Sort(values[0])
	slices.Sort(values[1])
	middle := len(ratios) / 2
	return fmt.Sprintf("| %s | %.2f | %.2f | %s |", name, values[0][middle], values[1][middle], shortRatio(ratios))
}
