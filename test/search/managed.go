package search

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/concord-kv/concord/kv"
)

// A managed cluster has the membership rules of 'concord etcd'. It has no autopilot, no healing and
// no --rejoin, so the operator removes, adds and promotes members.

// useEtcdRules also turns off what 'concord etcd' has no flag for.
func useEtcdRules(s *settings, _ *rand.Rand) {
	s.managed = true
	s.level = 1
	s.deadAfter = 0
	s.removeAfter = 0
	s.zones = 0
	s.leaderZone = ""
	s.backups = false
}

// addByHand replaces the entry of the stopped machine m in the member list, and lets it start with
// an empty directory. After an error, it can be called again.
func (c *cluster) addByHand(m *machine, asLearner bool) error {
	running := c.running()
	if len(running) == 0 {
		return errors.New("no member runs")
	}
	p := running[int(c.values.Add(1))%len(running)] // the next attempt asks another member
	ctx, cancel := context.WithTimeout(p.ctx, c.scaled(commandTimeout))
	defer cancel()
	node := p.node.Load()
	members, err := node.Members(ctx)
	if err != nil {
		return err
	}
	for _, old := range members {
		if !slices.Contains(old.PeerAddrs, m.addr) {
			continue
		}
		if err := node.RemoveMember(ctx, old.ID); err != nil {
			return err
		}
	}
	if _, err := node.AddMember(ctx, kv.Member{PeerAddrs: []string{m.addr}, Learner: asLearner}); err != nil {
		return err
	}
	c.report.count(addedByHand)
	m.update(func(s *machineState) {
		err = wipe(m.disk)
		s.rejoin = false
		s.joinsExisting = true
		s.refusals = 0
	})
	return err
}

func (c *cluster) tryToAddLearner(m *machine) {
	c.log.Info("OPERATOR adds a learner", "member", m.name, "error", c.addByHand(m, true))
}

// claimTwice lets a new member lose its disk after its first start. It can then ask only the
// target for an ID, whose member list says that it has never started.
func claimTwice(a *action) {
	if len(a.planned()) >= maxMachines {
		return
	}
	a.later(func() {
		informed, m := a.others(), a.addLatecomer()
		release := m.hold()
		a.tryToAddLearner(m)
		time.Sleep(a.electionTimeout()) // the target applies the addition
		a.lasts = a.scaled(20 * time.Second)
		a.separate([]*machine{a.target}, informed)
		release()
		if await(a.lasts/2, func() error { return a.putOnAll([]*machine{m}, "claim", "first") }) != nil {
			return
		}
		a.report.count(secondClaim)
		a.separate([]*machine{m}, informed)
		loss := *a
		loss.target = m
		loss.lasts = time.Millisecond
		replaceDisk(&loss)
	})
}
