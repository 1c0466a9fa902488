package member

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// placement changes the zones and votes of members outside the autopilot.
type placement struct{ n *Node }

const neverVoteFeature = "a member that never votes"

func validatePlacement(c *Config) error {
	switch {
	case !c.NeverVote:
	case !c.hasPeers():
		return kv.Errorf(kv.InvalidArgument, "%s needs other members: set a cluster name or a list of peers", neverVoteFeature)
	case c.OperatorManaged:
		return kv.Errorf(kv.InvalidArgument, "%s needs the autopilot: with manual member management, add it as a learner", neverVoteFeature)
	}
	return kv.CheckZone(c.Zone)
}

// publish writes the zone of this member, and whether it may vote, to the member list. Below feature level 3,
// it waits until the level is raised, or ends a member that must never vote.
func (p placement) publish(ctx context.Context) error {
	n, warned := p.n, false
	for {
		changed := n.machine.ConfigChanged()
		var retry <-chan time.Time
		switch err := p.publishOnce(ctx); {
		case err == nil:
		case kv.CodeOf(err) != kv.FailedPrecondition || n.machine.ClusterLevel() >= machine.Level3 || n.conflictError() != nil:
			retry = time.After(n.cfg.ElectionTimeout)
		case n.cfg.NeverVote:
			return err
		case !warned:
			warned = true
			n.log.Warn("the autopilot ignores zones until the feature level of the cluster is raised to 3", "zone", n.cfg.Zone)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-retry:
		}
	}
}

func (p placement) publishOnce(ctx context.Context) error {
	n := p.n
	outdated := func(m kv.Member) bool {
		return m.ID == n.id && (m.Zone != n.cfg.Zone || m.NeverVote != n.cfg.NeverVote)
	}
	if !slices.ContainsFunc(n.machine.Members(), outdated) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, peerCallTimeout)
	defer cancel()
	// The member may be replaying its log, or the level may have risen while the member was stopped.
	if err := n.barrier(ctx, kv.Strong); err != nil || !slices.ContainsFunc(n.machine.Members(), outdated) {
		return err
	}
	if err := n.machine.RequireLevel(machine.Level3, neverVoteFeature); err != nil {
		return err
	}
	_, err := n.proposeHeader(ctx, nil, func(dst []byte) []byte { return machine.EncodePlaceMember(dst, n.id, n.cfg.Zone, n.cfg.NeverVote) })
	return err
}

// admit returns the entry of a new member for the member list, at the current feature level.
func (p placement) admit(m kv.Member) (kv.Member, error) {
	m.Learner = true
	if p.n.machine.ClusterLevel() < machine.Level3 {
		if m.Zone = ""; m.NeverVote { // the code makes the new member stop its attempts
			return m, kv.Errorf(kv.Unsupported, "it needs feature level 3, but the cluster has level %d", p.n.machine.ClusterLevel())
		}
	}
	// A demotion also applies to a member that has lost its data.
	m.Demoted = slices.ContainsFunc(p.n.machine.Members(), func(old kv.Member) bool { return old.Demoted && old.Name == m.Name })
	return m, nil
}

// isDead reports whether the member has not responded to this member for the time DeadAfter.
func (p placement) isDead(id kv.MemberID) bool {
	return slices.ContainsFunc(p.n.transport.Peers(), func(s transport.PeerStatus) bool {
		return s.ID == uint64(id) && !s.Connected && s.Silent >= p.n.machine.Settings().DeadAfter
	})
}

func (p placement) demote(ctx context.Context, id kv.MemberID) error {
	n := p.n
	if err := n.Authorize(ctx, kv.ManageCluster); err != nil {
		return err
	}
	if n.cfg.OperatorManaged {
		return kv.Errorf(kv.FailedPrecondition, "members of this cluster are managed as in etcd, which cannot demote a voter: "+
			"remove it, and add it as a learner")
	}
	o, err := n.Overview(ctx)
	if err != nil {
		return err
	}
	if err := n.machine.RequireLevel(machine.Level3, "a demotion"); err != nil {
		return err
	}
	if err := o.MayDemote(id); err != nil {
		return err
	}
	if o.Leader == id {
		if err := n.MoveLeader(ctx, 0); err != nil {
			return fmt.Errorf("transfer leadership: %w", err)
		}
	}
	return n.changeMembers(ctx, machine.MemberChange{Op: machine.DemoteMember, Member: kv.Member{ID: id, Demoted: true}})
}

func (p placement) removeIfAbsent(ctx context.Context, members []kv.Member) error {
	n := p.n
	if n.cfg.OperatorManaged || slices.ContainsFunc(members, func(m kv.Member) bool { return !m.Learner }) {
		return nil
	}
	o, err := n.Overview(ctx)
	if err != nil {
		return err
	}
	var changes []machine.MemberChange
	for _, m := range members {
		if !slices.ContainsFunc(o.Members, func(now kv.MemberOverview) bool {
			return now.ID == m.ID && now.Learner && now.Report == nil && !now.Connected
		}) {
			return nil
		}
		changes = append(changes, n.machine.AbsentRemoval(m.ID))
	}
	return n.changeMembers(ctx, changes...)
}
