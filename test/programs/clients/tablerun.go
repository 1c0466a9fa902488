//go:build unix

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/concord-kv/concord/test/harness/cluster"
)

const (
	// parallelProcesses limits the actors and their own members that run at the same time.
	parallelProcesses = 16
	// maxCalls ends a row whose actor sends ever more calls.
	maxCalls = 30
)

var memberFlags = []string{"--dns-addr", "off"}

// tableRun runs the table of failures. The rows without a [lasting] failure share one member.
type tableRun struct {
	options
	*cluster.Cluster
	root           string // of the repository
	trials, failed atomic.Int64
}

func runTable(ctx context.Context, o options) error {
	selected, patternErr := regexp.Compile(o.table)
	root, rootErr := cluster.Root()
	self, selfErr := os.Executable()
	if err := errors.Join(patternErr, rootErr, selfErr); err != nil {
		return err
	}
	c, err := cluster.New(cluster.Config{Program: o.Program, Dir: o.Dir, Size: 1, Flags: memberFlags})
	if err != nil {
		return err
	}
	defer c.Close()
	if err := c.Start(ctx); err != nil {
		return err
	}
	actors := map[string][]string{
		"go":         {self, "-actor"},
		"python":     {cmp.Or(os.Getenv("PYTHON"), "python3"), filepath.Join(root, "sdk/python/tests/actor.py")},
		"typescript": {"node", filepath.Join(root, "sdk/typescript/build/test/actor.js")},
		"shell":      {"bash", filepath.Join(root, "test/programs/clients/actor.sh")},
	}
	run := &tableRun{options: o, Cluster: c, root: root}
	var group errgroup.Group
	processes := semaphore.NewWeighted(parallelProcesses)
	for _, r := range table() {
		for client, command := range actors { // the order has no effect
			title := client + ": " + r.title
			if !selected.MatchString(title) || slices.Contains(r.without, client) {
				continue
			}
			needed := int64(1 + r.members)
			if processes.Acquire(ctx, needed) != nil {
				break
			}
			group.Go(func() error {
				defer processes.Release(needed)
				return run.report(title, run.row(ctx, r, client, command))
			})
		}
	}
	if cmp.Or(group.Wait(), ctx.Err()) != nil || run.trials.Load() == 0 {
		return fmt.Errorf("%d of %d trials have failed; the logs are in %s", run.failed.Load(), run.trials.Load(), o.Dir)
	}
	fmt.Printf("OK: %d trials\n", run.trials.Load())
	return nil
}

func (run *tableRun) report(title string, err error) error {
	if err != nil {
		run.failed.Add(1)
		fmt.Printf("FAILED %s: %v\n", title, err)
	}
	return err
}

// row runs one row with one client. It moves the fault from call to call, until no call has it.
func (run *tableRun) row(ctx context.Context, r row, client string, command []string) error {
	for call := 1; call <= maxCalls; call++ {
		t := &trial{run: run, Cluster: run.Cluster, row: r, client: client, command: command, name: fmt.Sprint("trial", run.trials.Add(1))}
		t.ttl = cmp.Or(r.ttl, ttl)
		if r.fault != "" {
			t.proxy.fault = r.fault
			t.proxy.target = call
			t.ttl = time.Hour // no expiry removes what the actor leaves behind
		}
		err := t.execute(ctx)
		calls := t.proxy.recorded()
		if err != nil && (r.members > 0 || len(t.links) > 0) { // the calls are unknown, or explain nothing
			return fmt.Errorf("%s: %w", t.name, err)
		}
		if err != nil {
			return fmt.Errorf("%s: %w\nfault in call %d of: %s", t.name, err, t.proxy.target, strings.Join(calls[:min(len(calls), maxCalls)], ", "))
		}
		if r.fault == "" || len(calls) < call {
			return nil
		}
	}
	return fmt.Errorf("the actor needs more than %d calls", maxCalls)
}
