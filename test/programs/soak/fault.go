//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// scope selects the members that fail.
type scope int

const (
	oneMember scope = iota
	oneZone
	distantSite
	theLeader
	twoVoters // the link between two voters fails; both run, but one of them counts as failed
)

// length selects the end of a fault.
type length int

const (
	untilChecked length = iota // after one check of the status
	untilDead                  // after --dead-after
	untilDemoted               // after --dead-after, when no failed member has a vote
	untilRemoved               // after --remove-after, when the autopilot has removed the failed members
	untilEither                // untilDemoted or untilRemoved, at random
)

// action changes the processes or the network of some members.
type action func(*testCluster, []*member) error

type kind struct {
	name       string
	scope      scope
	length     length
	begin, end action // end is nil if nothing ends the fault
	// mayRecover is true if the affected member can recover at any time and keep its ID. The test
	// then cannot assume that the member is down.
	mayRecover bool
}

var kinds = []kind{
	{name: "kill", length: untilDemoted, begin: each(kill), end: each(start)},
	{name: "cut", length: untilDemoted, begin: cut, end: heal},
	{name: "pause", length: untilDemoted, begin: each(pause), end: each(resume)},
	{name: "long-kill", length: untilRemoved, begin: each(kill), end: each(start)},
	{name: "long-cut", length: untilRemoved, begin: cut, end: heal},
	{name: "long-pause", length: untilRemoved, begin: each(pause), end: each(resume)},
	{name: "zone-off", scope: oneZone, length: untilEither, begin: each(kill), end: each(start)},
	{name: "zone-cut", scope: oneZone, length: untilEither, begin: cut, end: heal},
	{name: "site-link", scope: distantSite, length: untilEither, begin: cut, end: heal},
	{name: "move-stopped", begin: each(kill), end: each(move, start)},
	{name: "move-running", begin: each(move), mayRecover: true},
	{name: "one-way", length: untilDemoted, begin: blockIncoming, end: heal},
	{name: "mtu", length: untilDemoted, begin: dropLarge, end: heal},
	{name: "leader-mtu", scope: theLeader, length: untilDemoted, begin: dropLarge, end: heal},
	{name: "one-link", scope: twoVoters, length: untilDead, begin: cutBetween, end: heal},
	{name: "hung-disk", length: untilDemoted, begin: each(freeze), end: each(thaw)},
	{name: "leader-hung", scope: theLeader, length: untilDemoted, begin: each(freeze), end: each(thaw)},
	{name: "slow-disk", length: untilDemoted, begin: each(slowDown), end: each(thaw)},
	{name: "full-disk", length: untilDemoted, begin: each(fill), end: each(empty)},
	{name: "disk", begin: each(kill, eraseData, start)},
}

func kindNames() string {
	var names []string
	for _, k := range kinds {
		names = append(names, k.name)
	}
	return strings.Join(names, ",")
}

func parseKinds(names string) (selected []kind, err error) {
	for name := range strings.SplitSeq(names, ",") {
		i := slices.IndexFunc(kinds, func(k kind) bool { return k.name == name })
		if i < 0 {
			return nil, fmt.Errorf("invalid fault kind %q: must be one of %s", name, kindNames())
		}
		selected = append(selected, kinds[i])
	}
	return selected, nil
}

func cut(c *testCluster, members []*member) error { return c.network.cut(members) }

func blockIncoming(c *testCluster, members []*member) error { return c.network.blockIncoming(members) }

func dropLarge(c *testCluster, members []*member) error {
	return c.network.drop("iifname "+ports(members)+" meta length gt 1400", "oifname "+ports(members)+" meta length gt 1400")
}

func cutBetween(c *testCluster, members []*member) error {
	return c.network.drop("iifname " + ports(members) + " oifname " + ports(members))
}

func heal(c *testCluster, _ []*member) error { return c.network.drop() }

// each returns an action that calls the given functions for each affected member.
func each(steps ...func(*testCluster, *member) error) action {
	return func(c *testCluster, members []*member) error {
		for _, m := range members {
			for _, step := range steps {
				if err := step(c, m); err != nil {
					return fmt.Errorf("%s: %w", m.Name, err)
				}
			}
		}
		return nil
	}
}

func kill(c *testCluster, m *member) error {
	err := c.checkProcesses()
	m.Kill()
	return err
}

func start(_ *testCluster, m *member) error { return m.Start() }

func pause(_ *testCluster, m *member) error {
	m.paused = true
	return m.Pause()
}

func resume(_ *testCluster, m *member) error {
	m.paused = false
	return m.Resume()
}

func move(c *testCluster, m *member) error {
	m.ip = c.network.newAddr()
	return errors.Join(c.network.SetAddr(m.host, m.ip), c.connect(m))
}

// eraseData deletes the member's data directory. It keeps the settings and the cryptographic keys,
// which a real installation stores separately in /etc.
func eraseData(_ *testCluster, m *member) error {
	dir := filepath.Join(m.dir, "data")
	if _, err := os.Stat(dir); err != nil {
		return err
	}
	return os.RemoveAll(dir)
}

type fault struct {
	kind
	victims  []*member
	majority []*member // voters through which writes must resume
	labels   []string  // names and roles of the victims
	failed   []string  // member IDs that cannot acknowledge the log during the fault
}

// newFault creates a fault that affects randomly selected members. The cluster must be healthy,
// with one voter per zone.
func (c *testCluster) newFault(k kind, shape *client.ClusterStatus, rng *rand.Rand) *fault {
	f := &fault{kind: k}
	if k.length == untilEither {
		f.length = []length{untilDemoted, untilRemoved}[rng.IntN(2)]
	}
	// Pick a zone and a role instead of a member's name, because the cluster itself decides which
	// members vote.
	zone, learner := voterZones[rng.IntN(len(voterZones))], rng.IntN(3) == 0
	if k.scope == distantSite || k.scope == oneMember && learner && rng.IntN(3) == 0 {
		zone, learner = distantZone, true
	}
	for _, s := range shape.Members {
		selected := s.Zone == zone && (k.scope != oneMember || s.Learner == learner)
		switch k.scope {
		case theLeader:
			selected = s.ID == shape.Leader
		case twoVoters:
			selected = s.Zone != zone && !s.Learner
		}
		if !s.Learner && (!selected || k.scope == twoVoters) {
			f.majority = append(f.majority, c.members[slices.Index(memberNames, s.Name)])
		}
		if !selected {
			continue
		}
		f.victims = append(f.victims, c.members[slices.Index(memberNames, s.Name)])
		f.labels = append(f.labels, label(&s, shape.Leader))
		if !k.mayRecover && (k.scope != twoVoters || f.failed == nil) {
			f.failed = append(f.failed, s.ID)
		}
	}
	return f
}

func label(m *client.MemberStatus, leader string) string {
	switch {
	case m.ID == leader:
		return m.Name + " (leader)"
	case m.Learner:
		return m.Name + " (learner)"
	}
	return m.Name + " (voter)"
}

// inject begins the fault, checks the status of all members while it lasts, and ends it.
func (c *testCluster) inject(ctx context.Context, f *fault) error {
	if err := f.begin(c, f.victims); err != nil {
		return err
	}
	begin, checked := time.Now(), c.claims
	progress := make(chan error, 1)
	go func() { progress <- c.checkProgress(ctx, f.majority) }()
	for wait := claimDelay; ; wait = time.Second {
		if err := cluster.Pause(ctx, wait); err != nil {
			return err
		}
		members, err := c.checkClaims(ctx, f)
		if err != nil {
			return fmt.Errorf("%v after the failure: %w", since(begin), err)
		}
		if c.claims > checked && f.isOver(time.Since(begin), members) {
			break
		}
		if time.Since(begin) > timeout {
			return fmt.Errorf("no status, or no reaction of the autopilot, within %v; the members are %v", timeout, members)
		}
	}
	if err := <-progress; err != nil || f.end == nil {
		return err
	}
	return f.end(c, f.victims)
}

func (f *fault) isOver(elapsed time.Duration, members []role) bool {
	switch f.length {
	case untilDead:
		return elapsed > deadAfter
	case untilDemoted:
		return elapsed > deadAfter && !slices.ContainsFunc(members, func(m role) bool { return m.failed && m.voter })
	case untilRemoved:
		return elapsed > removeAfter && !slices.ContainsFunc(members, func(m role) bool { return m.failed })
	}
	return true
}
