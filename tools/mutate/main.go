// Command mutate checks whether the tests notice a missing rule. It gives a random sample of
// conditions a fixed value, one at a time, with go test -overlay. Run it in the root of the
// project:
//
//	mutate [flags] DIRECTORY...
//
// It appends each result to a file, and skips the mutants that this file lists. Delete a line to
// try its mutant again.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"time"
)

// The outcomes of a mutant.
const (
	failed   = "failed"
	timedOut = "timeout"
	survived = "survived"
	invalid  = "invalid" // it does not compile
)

type campaign struct {
	results              string
	wider                string
	ownLimit, widerLimit time.Duration
	passes               map[suite]bool // without a mutant
}

// suite is the tests of one package, with their time limit.
type suite struct {
	dir   string
	limit time.Duration
}

func main() {
	log.SetFlags(0)
	c := campaign{passes: map[suite]bool{}}
	seed := flag.Uint64("seed", 1, "seed of the sample")
	n := flag.Int("n", 300, "size of the sample")
	flag.StringVar(&c.results, "results", "bin/mutants.txt", "file for the results")
	flag.StringVar(&c.wider, "wider", "", "directories whose tests run for survivors, with spaces")
	flag.DurationVar(&c.ownLimit, "limit", time.Minute, "time limit for the tests of the mutant's package")
	flag.DurationVar(&c.widerLimit, "wider-limit", 5*time.Minute, "time limit for each wider package")
	flag.Parse()
	if flag.NArg() == 0 || *n < 1 {
		log.Fatal("usage: mutate [flags] DIRECTORY...")
	}
	mutants, err := sample(flag.Args(), *seed, *n)
	if err == nil {
		err = c.run(mutants)
	}
	if err != nil {
		log.Fatal(err)
	}
}

func (c campaign) run(mutants []mutant) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	file, err := os.OpenFile(c.results, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	earlier, err := io.ReadAll(file)
	if err != nil {
		return err
	}
	outcomes := map[string]string{}
	for line := range strings.Lines(string(earlier)) {
		if fields := strings.Fields(line); len(fields) > 2 {
			outcomes[fields[0]] = fields[1]
		}
	}
	counts := map[string]int{}
	for _, m := range mutants {
		if outcomes[m.id] == "" {
			outcome, dir, err := c.try(ctx, m)
			if err != nil {
				return fmt.Errorf("%v: %w", m, err)
			}
			if _, err := fmt.Fprintln(io.MultiWriter(file, os.Stdout), m.id, outcome, dir, m); err != nil {
				return err
			}
			outcomes[m.id] = outcome
		}
		counts[outcomes[m.id]]++
	}
	fmt.Printf("the tests notice %d of %d mutants, %d of them by a timeout; see %s\n",
		counts[failed]+counts[timedOut], len(mutants)-counts[invalid], counts[timedOut], c.results)
	return nil
}

// try returns the outcome of m, and the package whose tests have noticed it.
func (c campaign) try(ctx context.Context, m mutant) (outcome, dir string, _ error) {
	scratch, err := os.MkdirTemp("", "concord-mutant-")
	if err != nil {
		return "", "", err
	}
	defer os.RemoveAll(scratch)
	overlay, err := writeOverlay(scratch, m)
	if err != nil {
		return "", "", err
	}
	suites := []suite{{dir: filepath.Dir(m.file), limit: c.ownLimit}}
	for dir := range strings.FieldsSeq(c.wider) {
		if dir != suites[0].dir {
			suites = append(suites, suite{dir: dir, limit: c.widerLimit})
		}
	}
	for _, s := range suites {
		if err := c.checkUnchanged(ctx, s, scratch); err != nil {
			return "", "", err
		}
		output, err := s.test(ctx, scratch, "-overlay="+overlay)
		switch {
		case ctx.Err() != nil:
			return "", "", ctx.Err()
		case err == nil:
		case bytes.Contains(output, []byte("[build failed]")):
			return invalid, s.dir, nil
		case bytes.Contains(output, []byte("panic: test timed out")):
			return timedOut, s.dir, nil
		case bytes.Contains(output, []byte("FAIL")):
			return failed, s.dir, nil
		default:
			return "", "", fmt.Errorf("run go test: %w\n%s", err, output)
		}
	}
	return survived, "-", nil
}

// checkUnchanged runs s once without a mutant. A broken or slow suite would notice every mutant.
func (c campaign) checkUnchanged(ctx context.Context, s suite, scratch string) error {
	if c.passes[s] {
		return nil
	}
	if output, err := s.test(ctx, scratch); err != nil {
		return fmt.Errorf("the tests of %s fail without a mutant: %w\n%s", s.dir, err, output)
	}
	c.passes[s] = true
	return nil
}

func (s suite) test(ctx context.Context, scratch string, flags ...string) ([]byte, error) {
	args := append([]string{"test", "./" + s.dir, "-vet=off", "-count=1", "-failfast", "-timeout=" + s.limit.String()}, flags...)
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Env = append(os.Environ(), "TMPDIR="+scratch) // a test that panics leaves its files
	return cmd.CombinedOutput()
}

func writeOverlay(dir string, m mutant) (path string, _ error) {
	source, path := filepath.Join(dir, "mutant.go"), filepath.Join(dir, "overlay.json")
	overlay, err := json.Marshal(map[string]map[string]string{"Replace": {m.file: source}})
	return path, errors.Join(err, os.WriteFile(source, []byte(m.text()), 0o600), os.WriteFile(path, overlay, 0o600))
}
