package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// unchangedTimeout limits a test without a mutant.
const unchangedTimeout = 10 * time.Minute

// test is one test function, and what it has done without a mutant.
type test struct {
	dir, name, program string
	duration           time.Duration
	// reached lists the mutants whose condition had the other value. No others can change the test.
	reached []string
}

func (t *test) String() string { return t.dir + ":" + t.name }

// survey compiles the tests of a package, and runs each of them without a mutant.
func (c *campaign) survey(ctx context.Context, dir string) (tests []*test, _ error) {
	program := filepath.Join(c.workDir, flatName(dir)+".test")
	build := exec.CommandContext(ctx, "go", "test", "-c", "-vet=off", "-overlay", overlayPath(c.workDir), "-o", program, "./"+dir)
	if output, err := build.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("compile %s: %w\n%s", dir, err, output)
	}
	names, err := exec.CommandContext(ctx, program, "-test.list=^(Test|Fuzz)").Output()
	if err != nil {
		return nil, fmt.Errorf("list the tests of %s: %w", dir, err)
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(c.jobs)
	for name := range strings.FieldsSeq(string(names)) {
		t := &test{dir: dir, name: name, program: program}
		tests = append(tests, t)
		group.Go(func() error { return t.measure(ctx) })
	}
	return tests, group.Wait()
}

// measure sets the duration and the reached mutants.
func (t *test) measure(ctx context.Context) error {
	record := t.program + "." + t.name
	if err := os.WriteFile(record, nil, 0o600); err != nil {
		return err
	}
	defer os.Remove(record)
	start := time.Now()
	outcome, output, err := t.run(ctx, unchangedTimeout, "MUTANTS_REACHED="+record)
	if err != nil {
		return err
	}
	if outcome != survived { // it would notice every mutant
		return fmt.Errorf("%v fails without a mutant:\n%s", t, output)
	}
	t.duration = time.Since(start)
	ids, err := os.ReadFile(record)
	t.reached = strings.Fields(string(ids))
	return err
}

// run runs the test with one more environment variable.
func (t *test) run(ctx context.Context, timeout time.Duration, variable string) (outcome string, output []byte, _ error) {
	scratch, err := os.MkdirTemp("", "mutant") // a test that panics leaves its files
	if err != nil {
		return "", nil, err
	}
	defer os.RemoveAll(scratch)
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	cmd := exec.CommandContext(limited, t.program, "-test.failfast", "-test.run=^"+t.name+"$")
	cmd.Dir = t.dir
	cmd.Env = append(os.Environ(), "TMPDIR="+scratch, variable)
	cmd.WaitDelay = time.Second
	output, err = cmd.CombinedOutput()
	_, hasFailed := errors.AsType[*exec.ExitError](err)
	switch {
	case ctx.Err() != nil:
		return "", nil, ctx.Err()
	case limited.Err() != nil:
		return timedOut, output, nil
	case hasFailed:
		return failed, output, nil
	}
	return survived, output, err
}
