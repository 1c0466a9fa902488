package search

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/pprof"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/sys/bounds"
	"github.com/concord-kv/concord/internal/sys/dialhook"
)

// report is the result of a scenario. It is safe for concurrent use.
type report struct {
	log *slog.Logger

	mu       sync.Mutex
	findings []error
	formats  map[string]bool // of the findings
	// counts tells how often faults and rare states have occurred.
	counts map[string]int
}

func newReport(log *slog.Logger) *report {
	return &report{log: log, formats: map[string]bool{}, counts: map[string]int{}}
}

// fail records a failed check. It keeps only the first failure for each format string, because one
// bug can cause thousands of them.
func (r *report) fail(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.formats[format] {
		r.formats[format] = true
		err := fmt.Errorf(format, args...)
		r.findings = append(r.findings, err)
		r.log.Error("FINDING", "error", err)
	}
}

func (r *report) err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return errors.Join(r.findings...)
}

func (r *report) count(what string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.counts[what]++
}

// execute runs a test scenario. For debugging, it saves the scenario and the log in dir. These
// files are written from the start, so that they exist even if a member panics.
//
// The callback bubble(f) must run f inside synctest.Test.
func execute(s scenario, dir string, bubble func(func())) (*report, error) {
	if err := os.WriteFile(filepath.Join(dir, "scenario.txt"), []byte(s.String()), 0o600); err != nil {
		return nil, err
	}
	logFile, err := os.Create(filepath.Join(dir, "log.txt"))
	if err != nil {
		return nil, err
	}
	defer logFile.Close()
	log := newLogger(logFile)
	r := newReport(log)
	var histories []*history
	bounds.Set(s.bounds)
	defer bounds.Set(nil)

	var ticks atomic.Int64
	stopWatchdog := startWatchdog(&ticks, freezeLimit, func() { abortFrozen(dir) })
	defer stopWatchdog() // a failure in the bubble ends this goroutine
	bubble(func() {
		defer tick(&ticks)()
		c := newCluster(s, log, r)
		defer dialhook.Replace(c.dialServer)()
		defer c.shutDown()
		if err := runRounds(c, s.formation, s.rounds); err != nil {
			r.fail("%w", err)
		}
		histories = c.histories
	})
	stopWatchdog()

	began := time.Now()
	for _, h := range histories {
		if err := h.check(); err != nil {
			r.fail("history of the clients: %w", err)
		}
	}
	if took := time.Since(began); took > 10*time.Second {
		fmt.Printf("seed %d: the check of the history has taken %v\n", s.seed, took.Round(time.Second))
	}
	if r.err() == nil {
		return r, nil
	}
	var text bytes.Buffer
	for _, h := range histories {
		h.writeTo(&text)
	}
	return r, os.WriteFile(filepath.Join(dir, "history.txt"), text.Bytes(), 0o600)
}

// newLogger returns a logger whose timestamps have only minutes and seconds, because the virtual
// time of each run starts at the same midnight.
func newLogger(w io.Writer) *slog.Logger {
	return slog.New(slog.NewTextHandler(w, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey && a.Value.Kind() == slog.KindTime {
			return slog.String(a.Key, a.Value.Time().UTC().Format("04:05.0000"))
		}
		return a
	}}))
}

func runRounds(c *cluster, formation round, rounds []round) error {
	voters, err := c.form(formation)
	if err != nil {
		return fmt.Errorf("form the cluster: %w", err)
	}
	w := newWorkload(c, 1)
	for i, r := range rounds {
		c.log.Info("ROUND begins", "number", i+1, "voters", voters)
		stopClients := w.start(i+1, r)
		c.runSteps(r, voters)
		c.log.Info("ROUND has no more faults", "number", i+1)
		rebuild := c.rebuild.Swap(nil)
		if rebuild != nil {
			stopClients()
			if w, err = c.surviveDisaster(*rebuild); err != nil {
				return fmt.Errorf("after a disaster: %w", err)
			}
			stopClients = w.start(i+1, round{pause: r.pause})
		}
		voters, err = c.recover()
		if err == nil {
			err = w.finishRound()
		}
		stopClients()
		if err == nil {
			err = c.checkBackups()
		}
		if err != nil || c.report.err() != nil {
			return err
		}
	}
	return errors.Join(c.checkBounds(), await(c.scaled(expiryLimit), c.checkExpired), c.checkCleanup())
}

func (c *cluster) surviveDisaster(r rebuild) (*workload, error) {
	first, err := c.startNewHistory(r)
	if err != nil {
		return nil, err
	}
	if _, err := c.recover(); err != nil {
		return nil, err
	}
	if c.auth { // a salvage can end before the entries of the first history that have enabled it
		ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
		defer cancel()
		if err := c.enableAuth(ctx, c.running()[0].node.Load()); err != nil {
			return nil, err
		}
	}
	return newWorkload(c, first), nil
}

// form starts a new cluster while it injects the given faults, and returns the number of voters. It
// fails unless all members end up in the same cluster.
func (c *cluster) form(faults round) (voters int, err error) {
	for range c.founders {
		c.addMachine()
	}
	for _, m := range c.planned() {
		c.supervise(m)
	}
	c.runSteps(faults, 0)
	if _, err := c.recover(); err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	node := c.running()[0].node.Load()
	err = node.ChangeSettings(ctx, func(s *member.Settings) {
		s.DeadAfter = c.deadAfter
		s.RemoveAfter = c.removeAfter
		s.LeaderReads = c.leaderReads
		s.LeaderZone = c.leaderZone
	})
	if err == nil && c.auth {
		err = c.enableAuth(ctx, node)
	}
	if err != nil {
		return 0, err
	}
	if c.discovers && c.loadTime > 0 {
		c.restartAll() // the latecomers find only members that load their data
	}
	for range c.latecomers {
		if err := c.grow(); err != nil {
			return 0, err
		}
	}
	if _, err := c.recover(); err != nil {
		return 0, err
	}
	if err := await(c.scaled(leaderZoneLimit), c.checkLeaderZone); err != nil {
		return 0, err
	}
	return c.recover()
}

// listenDelay is sufficient for a supervisor to start a process.
const listenDelay = 100 * time.Millisecond

// restartAll kills all members, and returns when their next processes listen.
func (c *cluster) restartAll() {
	for _, p := range c.running() {
		c.crash(p.machine, false)
		<-p.ended
	}
	time.Sleep(listenDelay)
}

// grow adds a member to a cluster without faults, in ways that would be unsafe during faults.
func (c *cluster) grow() error {
	switch {
	case c.discovers: // nothing tells the member that a cluster exists
		c.supervise(c.addMachine())
	case c.managed: // the majority can need the new voter before its first start
		if err := c.addByHand(c.addLatecomer(), false); err != nil {
			return err
		}
		_, err := c.recover()
		return err
	default:
		c.addLatecomer()
	}
	return nil
}

// freezeLimit is the longest real time for which virtual time may stand still before the test is
// aborted. Virtual time stands still in an endless loop, in a deadlock, and while a goroutine waits
// for a mutex whose holder sleeps.
const freezeLimit = time.Minute

// tick increments ticks once per second of virtual time until stop is called, so that a watchdog
// can see that virtual time advances.
func tick(ticks *atomic.Int64) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		for sleep(ctx, time.Second) {
			ticks.Add(1)
		}
	}()
	return cancel
}

// startWatchdog calls frozen() if the given counter does not change within the time limit. It needs
// real time, so call it outside testing/synctest.
func startWatchdog(ticks *atomic.Int64, limit time.Duration, frozen func()) (stop func()) {
	const step = 50 * time.Millisecond
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		last := ticks.Load()
		// Add up short sleeps to measure how long the test has stood still. Reading a clock instead
		// would include any time for which the OS has suspended this process.
		for still := step; sleep(ctx, step); still += step {
			if now := ticks.Load(); now != last {
				last = now
				still = 0
			}
			if still >= limit {
				frozen()
				return
			}
		}
	}()
	return cancel
}

// abortFrozen saves the stacks of all goroutines in dir and panics. It is called when virtual time
// no longer advances, because the stuck goroutines cannot be ended in any other way.
func abortFrozen(dir string) {
	var stacks bytes.Buffer
	_ = pprof.Lookup("goroutine").WriteTo(&stacks, 2) // a buffer returns no error
	err := os.WriteFile(filepath.Join(dir, "goroutines.txt"), stacks.Bytes(), 0o600)
	panic(errors.Join(fmt.Errorf("virtual time has stood still for %v; see %s", freezeLimit, dir), err))
}
