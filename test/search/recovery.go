package search

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/sys/bounds"
	"github.com/concord-kv/concord/kv"
)

// recoveryLimit is how long the cluster may take to recover after the last fault. By then, all
// members must accept writes, and the cluster must have enough voters.
const recoveryLimit = 2 * time.Minute

// recover waits until the cluster is healthy again (see checkShape), and returns the number of
// voters. Meanwhile, it performs the repairs that the manual requires from an operator.
func (c *cluster) recover() (voters int, err error) {
	for _, m := range c.planned() {
		m.update(func(s *machineState) { s.refusals = 0 })
	}
	if c.steadyWrites {
		defer c.writeSteadily(15 * time.Millisecond)()
	}
	limit := c.scaled(recoveryLimit)
	err = await(limit, func() error {
		for _, m := range c.planned() {
			c.followManual(m)
		}
		voters, err = c.checkShape()
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("the cluster has not regained its shape %v after the last fault: %w", limit, err)
	}
	for _, m := range c.planned() {
		m.update((*machineState).endExcuses)
	}
	return voters, nil
}

// followManual acts as an operator who follows docs/reference/recovery.md and membership.md. It
// restarts a member with --rejoin if the member was removed, is quarantined, or has damage that it
// cannot repair by itself.
func (c *cluster) followManual(m *machine) {
	s, p := m.state(), m.running()
	isRefused := s.parked || s.refusals >= 2
	var cause string
	switch {
	case s.rejoin && c.managed:
		c.tryToAddLearner(m)
		return
	case s.rejoin:
		return
	case s.parked && errors.Is(s.exit, member.ErrRemoved), s.parked && s.exit == nil:
		cause = "a removal"
	case s.damaged && s.refusals >= 2 && kv.CodeOf(s.exit) == kv.DataLoss: // the first attempt can have begun during the faults
		cause = "damage that does not heal"
	case c.managed && s.damaged && isRefused:
		cause = "a lost identity"
	case s.diverged && p != nil && isQuarantined(p):
		cause = "a quarantine"
	default:
		return
	}
	c.log.Info("OPERATOR adds --rejoin", "member", m.name, "cause", cause)
	c.report.count("--rejoin after " + cause)
	defer m.hold()()
	<-m.terminate()
	m.update(func(s *machineState) { s.rejoin, s.parked = true, false })
}

func isQuarantined(p *process) bool {
	_, err := p.node.Load().Get(context.Background(), skippedKey, kv.Eventual)
	return errors.Is(err, kv.ErrQuarantined)
}

// checkShape returns the number of voters, or an error if the cluster is not fully healthy. As a
// side effect, it promotes the learners that no autopilot promotes.
func (c *cluster) checkShape() (voters int, err error) {
	if err := c.putOnAll(c.planned(), "shape", "regained"); err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), c.scaled(5*time.Second))
	defer cancel()
	running := map[kv.MemberID]bool{}
	var last *member.Node
	for _, p := range c.running() {
		last = p.node.Load()
		running[p.id()] = true
	}
	if len(running) < len(c.planned()) {
		return 0, errors.New("a member has ended")
	}
	if alarms := last.Alarms(); len(alarms) > 0 {
		return 0, fmt.Errorf("alarms are raised: %v", alarms)
	}
	overview, err := last.Capabilities().ClusterAdmin.Overview(ctx)
	if err != nil {
		return 0, err
	}
	for _, m := range overview.Members {
		// Return an error while the cluster status lists a running member as faulty
		// (Unacknowledged). The autopilot may still replace such a member.
		if running[m.ID] && m.Unacknowledged {
			return 0, fmt.Errorf("the status says that %s does not work: %s", m.Name, m.Fault)
		}
	}
	members, err := last.Members(ctx)
	if err != nil {
		return 0, err
	}
	for _, m := range members {
		needsOperator := m.Demoted || c.managed
		if m.Learner && needsOperator && running[m.ID] {
			return 0, errors.Join(fmt.Errorf("%s waits for its promotion", m.Name), last.PromoteMember(ctx, m.ID))
		}
	}
	return checkMembers(members, running, cmp.Or(last.Settings().Voters, c.initialSize))
}

// leaderZoneLimit is how long the leadership may take to move to the configured zone. It must
// exceed the longest time for which a failed voter is barred from leading.
const leaderZoneLimit = 11 * time.Minute

// checkLeaderZone returns an error if the leader is outside the preferred zone (c.leaderZone),
// although a voter runs in that zone.
func (c *cluster) checkLeaderZone() error {
	var inZone []kv.Role
	for _, p := range c.running() {
		if c.leaderZone != "" && c.zoneOf(p.machine) == c.leaderZone {
			inZone = append(inZone, p.node.Load().Status().Role)
		}
	}
	return checkRolesInLeaderZone(inZone)
}

func checkRolesInLeaderZone(roles []kv.Role) error {
	hasVoter := slices.ContainsFunc(roles, func(r kv.Role) bool { return r != kv.LearnerRole })
	if hasVoter && !slices.Contains(roles, kv.LeaderRole) {
		return errors.New("the leader is not in the leader zone")
	}
	return nil
}

// checkMembers checks that the member list matches the running members and has enough voters. It
// returns the number of voters.
func checkMembers(members []kv.Member, running map[kv.MemberID]bool, target int) (voters int, err error) {
	listed := 0
	for _, m := range members {
		if running[m.ID] {
			listed++
		}
		// A stopped learner may still be listed, because by default it is removed only after days.
		if m.Learner {
			continue
		}
		if !running[m.ID] {
			return 0, fmt.Errorf("the voter %s (%v) does not run", m.Name, m.ID)
		}
		voters++
	}
	if listed < len(running) {
		return 0, fmt.Errorf("only %d of %d running members are in the member list", listed, len(running))
	}
	largestOdd := (len(running) - 1) | 1
	if want := min(largestOdd, max(3, target)); voters < want {
		return 0, fmt.Errorf("%d of %d members vote, want %d", voters, len(running), want)
	}
	return voters, nil
}

const (
	// maxIdleTraffic limits the bytes per second from one member to another in an idle cluster. It
	// leaves room for connection probes, which use 18 KB/s for a minute after a large message.
	maxIdleTraffic = 32 << 10
	// maxDiskUse is the maximum size of a data directory in bytes. It is the fixed overhead from
	// docs/reference/limits.md. The test stores so little data that it needs no extra space.
	maxDiskUse = 256 << 20
)

// checkBounds returns an error if an idle cluster sends too much network traffic, or if a data
// directory is too large.
func (c *cluster) checkBounds() error {
	const seconds = 2
	time.Sleep(time.Second) // for the last requests
	if c.bounds[bounds.JournalBlockBytes] != 0 {
		time.Sleep(10 * time.Second) // a new member copies a history of tiny blocks for longer
	}
	machines, before := c.planned(), c.net.Sent()
	time.Sleep(seconds * time.Second)
	rate := (c.net.Sent() - before) / seconds
	if limit := int64(len(machines)*len(machines)) * maxIdleTraffic; rate > limit {
		return fmt.Errorf("%d members without clients send %d bytes per second", len(machines), rate)
	}
	for _, m := range machines {
		if size := dataSize(m.disk); size > maxDiskUse {
			return fmt.Errorf("the data directory of %s has %d bytes", m.name, size)
		}
	}
	return nil
}
