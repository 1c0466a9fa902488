package search

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/kv"
)

// recoveryLimit is the time after the last fault in which a cluster must regain its shape.
const recoveryLimit = 2 * time.Minute

// recover waits until the cluster has its shape, and returns the number of its voters.
func (c *cluster) recover() (voters int, err error) {
	for _, m := range c.planned() {
		m.update(func(s *machineState) { s.refusals = 0 })
	}
	err = await(recoveryLimit, func() error {
		for _, m := range c.planned() {
			c.followManual(m)
		}
		voters, err = c.checkShape()
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("the cluster has not regained its shape %v after the last fault: %w", recoveryLimit, err)
	}
	for _, m := range c.planned() {
		m.update(func(s *machineState) { s.diverged = false })
	}
	return voters, nil
}

// followManual restarts a member with --rejoin in the cases of docs/reference/recovery.md and membership.md.
func (c *cluster) followManual(m *machine) {
	s, p := m.state(), m.running()
	var cause string
	switch {
	case s.rejoin:
		return
	case s.parked && errors.Is(s.exit, member.ErrRemoved), s.parked && s.exit == nil:
		cause = "a removal"
	case s.damaged && s.refusals >= 2 && kv.CodeOf(s.exit) == kv.DataLoss: // the first attempt can have begun during the faults
		cause = "damage that does not heal"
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

// checkShape returns nil if each planned machine has a member that writes, and if the member list is as it should be.
func (c *cluster) checkShape() (voters int, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	running := map[kv.MemberID]bool{}
	var last *member.Node
	for _, m := range c.planned() {
		p := m.running()
		if p == nil {
			return 0, fmt.Errorf("%s does not run; its last exit was: %v", m.name, m.state().exit)
		}
		last = p.node.Load()
		running[p.id()] = true
		if _, err := kv.Put(ctx, last, "shape", m.name); err != nil {
			return 0, fmt.Errorf("write through %s: %w", m.name, err)
		}
	}
	if alarms := last.Alarms(); len(alarms) > 0 {
		return 0, fmt.Errorf("alarms are raised: %v", alarms)
	}
	members, err := last.Members(ctx)
	if err != nil {
		return 0, err
	}
	return checkMembers(members, running, c.founders)
}

// checkMembers returns the number of voters. An absent learner is no fault, because it stays in the list for days.
func checkMembers(members []kv.Member, running map[kv.MemberID]bool, founders int) (voters int, err error) {
	listed := 0
	for _, m := range members {
		if running[m.ID] {
			listed++
		}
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
	if want := min(largestOdd, max(3, founders)); voters < want {
		return 0, fmt.Errorf("%d of %d members vote, want %d", voters, len(running), want)
	}
	return voters, nil
}
