//go:build unix

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// The kinds of faults. The help text of -kinds describes them.
const (
	killLeader  = "leader"
	killMember  = "member"
	killAll     = "all"
	pauseLeader = "pause"
	cutBoth     = "cut"
	cutIn       = "cut-in"
	cutOut      = "cut-out"
	powerCut    = "power"
	moveLeader  = "move"
	rollRestart = "roll"
)

var faultKinds = []string{killLeader, killMember, killAll, pauseLeader, cutBoth, cutIn, cutOut, powerCut, moveLeader, rollRestart}

// isPlanned reports whether this kind of fault is planned maintenance instead of a failure.
func isPlanned(kind string) bool { return kind == moveLeader || kind == rollRestart }

func isCut(kind string) bool { return kind == cutBoth || kind == cutIn || kind == cutOut }

// isSilent reports whether a fault leaves all connections open. The other members detect such a
// fault only when their election timeout expires.
func isSilent(kind string) bool { return kind == pauseLeader || isCut(kind) }

// silentDuration is how long a member is paused or disconnected, as a multiple of the election
// timeout. It is long enough for the election of a new leader.
const silentDuration = 3

// maxSilentOutage is the longest expected write outage after a member is paused or disconnected. It
// counts half election timeouts, so 5 means 2.5 timeouts.
const maxSilentOutage = 5

// injectFault injects a fault under load. It waits until writes succeed and all members are
// ready, and returns the longest time without an acknowledged write.
func (o options) injectFault(ctx context.Context, c *testCluster, l *load, kind string, rng *rand.Rand) (time.Duration, error) {
	if err := cluster.Pause(ctx, time.Duration(200+rng.IntN(600))*time.Millisecond); err != nil {
		return 0, err
	}
	leader, err := c.Leader(ctx)
	if err != nil {
		return 0, err
	}
	start := time.Now()
	if isPlanned(kind) {
		err = c.runPlanned(ctx, kind, leader, rng)
	} else {
		err = c.fail(ctx, c.selectMembers(kind, leader, rng), kind, o.faultDuration(kind, rng))
	}
	if err != nil {
		return 0, err
	}
	if err := l.waitForWrite(ctx, time.Now()); err != nil {
		return 0, err
	}
	if err := c.WaitReady(ctx, c.Members...); err != nil {
		return 0, err
	}
	return l.longestOutage(start), nil
}

// faultDuration returns how long a fault of the given kind lasts. A killed member is restarted
// after at most 1.5 seconds.
func (o options) faultDuration(kind string, rng *rand.Rand) time.Duration {
	switch {
	case isSilent(kind):
		return silentDuration * o.electionTimeout
	case kind == killLeader || kind == killMember:
		return time.Duration(rng.IntN(1500)) * time.Millisecond
	}
	return 0
}

// fail injects a fault into members, and ends it after the given duration.
func (c *testCluster) fail(ctx context.Context, members []*cluster.Member, kind string, duration time.Duration) error {
	for _, m := range members {
		if err := c.inject(ctx, m, kind); err != nil {
			return err
		}
	}
	if err := cluster.Pause(ctx, duration); err != nil {
		return err
	}
	for _, m := range members {
		if err := c.heal(m, kind); err != nil {
			return err
		}
	}
	return nil
}

// runPlanned transfers leadership to another member, or restarts the members one after
// another. All members must be ready before the next one is restarted.
func (c *testCluster) runPlanned(ctx context.Context, kind string, leader *cluster.Member, rng *rand.Rand) error {
	if kind == moveLeader {
		to := leader
		for to == leader {
			to = c.Members[rng.IntN(len(c.Members))]
		}
		s, err := c.Client.Status(ctx, to.ClientAddr)
		if err != nil {
			return err
		}
		return c.Client.MoveLeader(ctx, s.Member)
	}
	for _, m := range c.Members {
		if err := m.Terminate(); err != nil {
			return err
		}
		if err := c.Start(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (c *testCluster) selectMembers(kind string, leader *cluster.Member, rng *rand.Rand) []*cluster.Member {
	switch kind {
	case killMember:
		return []*cluster.Member{c.Members[rng.IntN(len(c.Members))]}
	case killAll:
		return slices.Clone(c.Members)
	case powerCut:
		n := len(c.Members)
		if rng.IntN(2) == 0 && n > 1 {
			n = 1 + rng.IntN(n-1)
		}
		return slices.Clone(c.Members[:n])
	}
	return []*cluster.Member{leader}
}

// outages is a map from each kind of fault to a list with one duration per injected fault. This
// duration is the longest time without an acknowledged write after the fault.
type outages map[string][]time.Duration

// summary returns one line that says how long writes were unavailable after each kind of fault: the
// median, the 99th percentile and the maximum.
func (o outages) summary(electionTimeout time.Duration) string {
	var parts []string
	for kind, all := range o {
		sorted := slices.Sorted(slices.Values(all))
		format := func(d time.Duration) string {
			text := d.Round(time.Millisecond).String()
			if isSilent(kind) {
				text += fmt.Sprintf(" (%.2f election timeouts)", float64(d)/float64(electionTimeout))
			}
			return text
		}
		parts = append(parts, fmt.Sprintf("%s: median %s, p99 %s, maximum %s of %d", kind,
			format(sorted[len(sorted)/2]), format(sorted[(len(sorted)*99+99)/100-1]), format(sorted[len(sorted)-1]), len(sorted)))
	}
	slices.Sort(parts)
	return "outage " + strings.Join(parts, "; ")
}
