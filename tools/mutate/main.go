// Command mutate checks whether the tests notice a missing rule. It gives a random sample of
// conditions a fixed value, one at a time, with go test -overlay. Run it in the root of the
// project:
//
//	mutate [flags] DIRECTORY...
//
// It appends each result to a file, and skips the mutants that this file lists. Delete a line to
// try its mutant again. It fails if the tests notice clearly fewer mutants than -rate expects.
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"math"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// The outcomes of a mutant.
const (
	failed   = "failed"
	timedOut = "timeout"
	survived = "survived"
)

// With a mutant, a test may take slowdown times as long as without, and at least minTimeout.
const (
	slowdown   = 10
	minTimeout = 15 * time.Second
)

type campaign struct {
	results, workDir string
	wider            []string
	limit            time.Duration
	jobs             int
	rate             float64
	// surveys returns the tests of each directory. Only the first call does the work.
	surveys map[string]func() ([]*test, error)
}

func main() {
	log.SetFlags(0)
	var c campaign
	seed := flag.Uint64("seed", 1, "seed of the sample")
	n := flag.Int("n", 300, "size of the sample")
	wider := flag.String("wider", "", "directories whose tests run for survivors, with spaces")
	flag.StringVar(&c.results, "results", "bin/mutants.txt", "file for the results")
	flag.StringVar(&c.workDir, "dir", "bin/mutants", "directory for the overlay and the test programs")
	flag.DurationVar(&c.limit, "limit", time.Minute, "time for the tests of a mutant's package, and again for the wider tests")
	flag.IntVar(&c.jobs, "jobs", runtime.NumCPU(), "number of mutants that run at the same time")
	flag.Float64Var(&c.rate, "rate", 0, "share of all mutants that the tests are known to notice, from 0 to 1")
	flag.Parse()
	if flag.NArg() == 0 || *n < 1 || c.jobs < 1 || c.rate < 0 || c.rate > 1 {
		log.Fatal("usage: mutate [flags] DIRECTORY...")
	}
	c.wider = strings.Fields(*wider)
	mutants, err := sample(flag.Args(), *seed, *n)
	if err == nil {
		err = c.run(mutants)
	}
	if err != nil {
		log.Fatal(err)
	}
}

func (c *campaign) run(mutants []mutant) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(c.jobs)
	if err := c.prepare(ctx, mutants); err != nil {
		return err
	}
	file, err := os.OpenFile(c.results, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	earlier, err := c.outcomes()
	if err != nil {
		return err
	}
	for _, m := range mutants {
		if earlier[m.id] != "" {
			continue
		}
		group.Go(func() error {
			outcome, witness, err := c.try(ctx, m)
			if err == nil {
				_, err = fmt.Fprintln(io.MultiWriter(file, os.Stdout), m.id, outcome, witness, m)
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	return c.judge(mutants)
}

func (c *campaign) prepare(ctx context.Context, mutants []mutant) (err error) {
	dirs := slices.Clone(c.wider)
	for _, m := range mutants {
		dirs = append(dirs, filepath.Dir(m.file))
	}
	c.surveys = map[string]func() ([]*test, error){}
	for _, dir := range dirs {
		c.surveys[dir] = sync.OnceValues(func() ([]*test, error) { return c.survey(ctx, dir) })
	}
	if c.workDir, err = filepath.Abs(c.workDir); err != nil {
		return err
	}
	if err := os.MkdirAll(c.workDir, 0o700); err != nil {
		return err
	}
	return writeOverlay(c.workDir, mutants)
}

// outcomes returns the recorded outcome of each ID.
func (c *campaign) outcomes() (map[string]string, error) {
	lines, err := os.ReadFile(c.results)
	outcomes := map[string]string{}
	for line := range strings.Lines(string(lines)) {
		if fields := strings.Fields(line); len(fields) > 2 {
			outcomes[fields[0]] = fields[1]
		}
	}
	return outcomes, err
}

// judge prints the score, and returns an error if it is too low.
func (c *campaign) judge(mutants []mutant) error {
	outcomes, err := c.outcomes()
	if err != nil {
		return err
	}
	counts := map[string]int{}
	for _, m := range mutants {
		counts[outcomes[m.id]]++
	}
	noticed := counts[failed] + counts[timedOut]
	fmt.Printf("the tests notice %d of %d mutants, %d of them by a timeout; see %s\n", noticed, len(mutants), counts[timedOut], c.results)
	if least := leastScore(len(mutants), c.rate); noticed < least {
		return fmt.Errorf("the tests must notice at least %d mutants; add tests for the survivors", least)
	}
	return nil
}

// leastScore returns how many of n random mutants the tests must notice. It is three standard
// deviations below the expected number, so that an unlucky sample rarely fails.
func leastScore(n int, rate float64) int {
	expected := float64(n) * rate
	return int(math.Ceil(expected - 3*math.Sqrt(expected*(1-rate))))
}

// try returns the outcome of m, and the test that has noticed it, or else the number of tests.
func (c *campaign) try(ctx context.Context, m mutant) (outcome, witness string, _ error) {
	own := filepath.Dir(m.file)
	others := slices.DeleteFunc(slices.Clone(c.wider), func(dir string) bool { return dir == own })
	passed := 0
	for _, dirs := range [][]string{{own}, others} {
		tests, err := c.selectTests(m, dirs)
		if err != nil {
			return "", "", err
		}
		for _, t := range tests {
			outcome, _, err := t.run(ctx, max(slowdown*t.duration, minTimeout), "MUTANT="+m.id)
			if err != nil || outcome != survived {
				return outcome, t.String(), err
			}
		}
		passed += len(tests)
	}
	return survived, fmt.Sprintf("tests=%d", passed), ctx.Err()
}

// selectTests returns the shortest tests in dirs that reach m, as many as fit into the limit.
func (c *campaign) selectTests(m mutant, dirs []string) (selected []*test, _ error) {
	for _, dir := range dirs {
		tests, err := c.surveys[dir]()
		if err != nil {
			return nil, err
		}
		selected = append(selected, tests...)
	}
	selected = slices.DeleteFunc(selected, func(t *test) bool { return !slices.Contains(t.reached, m.id) })
	slices.SortFunc(selected, func(a, b *test) int { return cmp.Compare(a.duration, b.duration) })
	var total time.Duration
	for i, t := range selected {
		total += t.duration
		if total > c.limit {
			return selected[:i], nil
		}
	}
	return selected, nil
}
