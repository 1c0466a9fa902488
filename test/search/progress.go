package search

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/kv"
)

// This file checks the guarantee "Progress" while a minority has failed.

// These times apply to the default election timeout; see [settings.scaled].
const (
	progressLimit = 10 * time.Second // the longest wait of a request
	trialLimit    = 7 * time.Second  // how long a leader with slow links may commit nothing
	observedTime  = 15 * time.Second // how long new requests begin; it includes the reactions of the autopilot
	loadInterval  = 250 * time.Millisecond
)

// progressCheck measures how long the requests through the healthy members wait.
type progressCheck struct {
	*action
	began time.Time
	// excused is the time from began until a member with slow links was last taken for the leader.
	// The guarantee does not limit the wait for such a leader.
	excused atomic.Int64
}

func newProgressCheck(a *action) *progressCheck { return &progressCheck{action: a, began: time.Now()} }

// steadyRequests contains the requests that a client of each healthy member repeats.
var steadyRequests = map[string]func(context.Context, kv.Store) error{
	"writes": func(ctx context.Context, s kv.Store) error {
		_, err := kv.Put(ctx, s, "progress", "made")
		return err
	},
	"reads": func(ctx context.Context, s kv.Store) error {
		_, err := s.Range(ctx, kv.Range{Key: []byte("progress"), Level: kv.Strong})
		return err
	},
}

// run reports whether all requests have succeeded in time, and all healthy members have kept
// running.
func (c *progressCheck) run() (ok bool) {
	defer c.writeSteadily(c.scaled(loadInterval))() // also while the measured writes wait
	healthy := c.healthy()
	before := map[*machine]*process{}
	waits := make(chan time.Duration, len(healthy)*len(steadyRequests))
	var clients sync.WaitGroup
	for _, m := range healthy {
		before[m] = m.running()
		for kind := range steadyRequests {
			clients.Go(func() { waits <- c.repeat(m, kind) })
		}
	}
	clients.Wait()
	var longest time.Duration
	for range cap(waits) {
		longest = max(longest, <-waits)
	}
	c.log.Info("PROGRESS was measured", "longest-wait", longest)
	c.report.count(fmt.Sprintf("longest wait below %2d election timeouts", 1+longest/c.scaled(time.Second)))
	for _, m := range healthy {
		if m.running() != before[m] {
			c.report.fail("%s has worked, but was ended or removed during the failure of %s", m.name, c.target.name)
		}
	}
	return c.report.err() == nil
}

// repeat sends one request of a kind after another through m, and returns the longest wait.
func (c *progressCheck) repeat(m *machine, kind string) (longest time.Duration) {
	for time.Since(c.began) < c.scaled(observedTime) {
		wait, err := c.complete(m, steadyRequests[kind])
		longest = max(longest, wait)
		if err != nil {
			c.report.fail("%s have not resumed within %v during the failure of %s: through %s: %v",
				kind, c.scaled(progressLimit), c.target.name, m.name, err)
			break
		}
		time.Sleep(2 * c.scaled(loadInterval))
	}
	return longest
}

// complete repeats a request until it succeeds, or until its wait reaches progressLimit.
func (c *progressCheck) complete(m *machine, request func(context.Context, kv.Store) error) (wait time.Duration, err error) {
	limit, first := c.scaled(progressLimit), time.Since(c.began)
	waited := func() time.Duration { return time.Since(c.began) - max(first, time.Duration(c.excused.Load())) }
	for waited() < limit {
		err = fmt.Errorf("it does not run; its last exit was: %v", m.state().exit)
		if p := m.running(); p != nil {
			ctx, cancel := context.WithTimeout(p.ctx, limit-waited())
			err = request(ctx, p.node.Load())
			cancel()
		}
		if err == nil {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	return waited(), err
}

// leaderProgress stays the same while a leader keeps its role and commits nothing.
type leaderProgress struct {
	machine   *machine
	term      kv.Term
	committed kv.Index
	isIdle    bool
}

// slowLeader describes the newest leader in the minority, or returns the zero value.
func (a *action) slowLeader() (newest leaderProgress) {
	for _, m := range a.minority {
		p := m.running()
		if p == nil {
			continue
		}
		if s := p.node.Load().Status(); s.Leader == s.Member && s.Term > newest.term {
			newest = leaderProgress{machine: m, term: s.Term, committed: s.Committed, isIdle: s.Committed >= s.Logged}
		}
	}
	return newest
}

// followsSlowLeader reports whether a healthy member follows a member of the minority. After that
// leader has stepped down, its last messages can keep arriving over the slow links.
func (a *action) followsSlowLeader() bool {
	return slices.ContainsFunc(a.healthy(), func(m *machine) bool {
		p := m.running()
		if p == nil {
			return false
		}
		leader := p.node.Load().Status().Leader
		return slices.ContainsFunc(a.minority, func(slow *machine) bool { return slow.state().id == leader })
	})
}

// watchSlowLeaders checks until the end of the fault that a leader in the minority steps down in
// time if it commits nothing.
func (c *progressCheck) watchSlowLeaders() {
	var last leaderProgress
	var stuckFor time.Duration
	for step := c.scaled(100 * time.Millisecond); time.Since(c.began) < c.lasts; time.Sleep(step) {
		leader := c.slowLeader()
		if leader.machine != nil || c.followsSlowLeader() {
			c.excused.Store(int64(time.Since(c.began)))
		}
		if leader.term != last.term && stuckFor > c.scaled(trialLimit)/2 {
			c.log.Info("TRIAL has ended", "member", last.machine.name, "took", stuckFor)
			c.report.count(trialEnded)
		}
		isOnTrial := leader.machine != nil && !leader.isIdle && c.hasUntriedMajority()
		if isOnTrial && leader == last {
			stuckFor += step
		} else {
			stuckFor = 0
		}
		last = leader
		if stuckFor > c.scaled(trialLimit) {
			c.report.fail("%s keeps the leadership without a commit for %v, although a majority is untried", leader.machine.name, stuckFor)
		}
	}
}

// hasUntriedMajority reports whether a majority of the voters is healthy and has never led. The
// test cannot see which former leaders a member blames, so it assumes all.
func (a *action) hasUntriedMajority() bool {
	untried := slices.DeleteFunc(slices.Clone(a.voters), func(m *machine) bool { return m.hasLed.Load() || slices.Contains(a.minority, m) })
	return len(untried) > len(a.voters)/2
}
