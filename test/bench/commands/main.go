//go:build linux

// Command commands is a benchmark of the concord commands and HTTP routes for configuration data
// and locks. It runs the members and the commands as separate processes.
// Each measurement uses a new member.
//
//	go run ./commands -concord ../../bin/concord -ops handover,streams,apply,load,level
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// settings contains the values of the flags.
type settings struct {
	program                      string
	rounds, streams, files, keys int
	ttl, duration                time.Duration
}

// measurements maps each name that the flag -ops accepts to the function that runs this benchmark.
var measurements = map[string]func(*member, context.Context) error{
	"handover": (*member).measureHandOver,
	"streams":  (*member).measureStreams,
	"apply":    (*member).measureApply,
	"load":     (*member).measureLoad,
	"level":    (*member).measureLevel,
}

func main() {
	var s settings
	names := strings.Join(slices.Sorted(maps.Keys(measurements)), ",")
	ops := flag.String("ops", names, "comma-separated list of measurements")
	flag.StringVar(&s.program, "concord", "concord", "path of the concord program")
	flag.IntVar(&s.rounds, "rounds", 5, "number of repetitions of apply, load, level and a hand-over after kill -9")
	flag.IntVar(&s.streams, "streams", 10_000, "number of event streams; ulimit -Hn must be higher")
	flag.IntVar(&s.files, "files", 9000, "number of files for apply")
	flag.IntVar(&s.keys, "keys", 1_000_000, "number of keys for level; load writes a tenth of them in each round")
	flag.DurationVar(&s.ttl, "ttl", 2*time.Second, "TTL of the lock for handover")
	flag.DurationVar(&s.duration, "duration", time.Minute, "time for which the event streams are idle")
	flag.Parse()
	if min(s.rounds, s.streams, s.files, s.keys/10) < 1 {
		log.Fatal("-rounds, -streams and -files must be at least 1, and -keys at least 10")
	}
	for op := range strings.SplitSeq(*ops, ",") {
		if measurements[op] == nil {
			log.Fatalf("invalid -ops %q: %q is not one of %s", *ops, op, names)
		}
		if err := s.measure(context.Background(), measurements[op]); err != nil {
			log.Fatalf("%s: %v", op, err)
		}
	}
}

// member is a 'concord serve' process with a temporary directory for one measurement.
type member struct {
	settings
	process   *cluster.Process
	dir, addr string
	client    *client.Client
}

func (s settings) measure(ctx context.Context, run func(*member, context.Context) error) (err error) {
	m := &member{settings: s}
	if m.dir, err = os.MkdirTemp("", "concord-commands-"); err != nil {
		return err
	}
	defer os.RemoveAll(m.dir)
	serve := exec.Command(s.program, "serve", "--data-dir", filepath.Join(m.dir, "data"), "--client-addr", "127.0.0.1:0", "--max-connections-per-address", "1000000")
	if m.process, err = cluster.Start(serve, ""); err != nil {
		return err
	}
	defer m.process.Kill()
	if m.addr, err = m.process.WaitFor(regexp.MustCompile(` serves clients at ([^\s,]+)`)); err != nil {
		return err
	}
	if m.client, err = m.connect(); err != nil {
		return err
	}
	defer m.client.Close()
	if _, err := m.client.Put(ctx, "ready", ""); err != nil {
		return err
	}
	return run(m, ctx)
}

func (m *member) connect() (*client.Client, error) {
	return client.New(client.Config{Endpoints: []string{m.addr}, Timeout: time.Minute})
}

// command prepares a run of the concord CLI with args, using this member as its endpoint.
func (m *member) command(args ...string) *exec.Cmd {
	cmd := exec.Command(m.program, args...)
	cmd.Env = append(os.Environ(), "CONCORD_ENDPOINTS="+m.addr)
	return cmd
}

// timeCommand runs a concord command, and returns the time until its end.
func (m *member) timeCommand(args ...string) (time.Duration, error) {
	start := time.Now()
	if out, err := m.command(args...).CombinedOutput(); err != nil {
		return 0, fmt.Errorf("concord %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return time.Since(start), nil
}

// report repeats a measurement n times and prints the minimum, median and maximum duration.
func report(what string, n int, once func(round int) (time.Duration, error)) (err error) {
	all := make([]time.Duration, n)
	for i := range all {
		if all[i], err = once(i); err != nil {
			return err
		}
	}
	slices.Sort(all)
	const unit = 100 * time.Microsecond
	fmt.Printf("%s: best %v, median %v, worst %v of %d\n", what, all[0].Round(unit), all[n/2].Round(unit), all[n-1].Round(unit), n)
	return nil
}
