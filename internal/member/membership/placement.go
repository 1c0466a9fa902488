package membership

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/sys/attempts"
	"github.com/concord-kv/concord/kv"
)

// NeverVoteFeature names the option NeverVote in error messages.
const NeverVoteFeature = "a member that never votes"

// PublishPlacement writes this member's zone, and whether it may vote, to the member list. It
// retries after a failure, and waits if the cluster has not reached feature level 3.
func (ms *Membership) PublishPlacement(ctx context.Context) error {
	warned := false
	for {
		changed := ms.host.Machine.ConfigChanged()
		var retry <-chan time.Time
		var failure error
		switch err := ms.publishOnce(ctx); {
		case err == nil:
		case !ms.isLevelTooLow(err):
			failure = err
			retry = time.After(ms.host.ElectionTimeout)
		case ms.host.NeverVote:
			// The cluster does not support the option NeverVote yet. Return the error, which stops
			// the member.
			return err
		case !warned:
			warned = true
			ms.host.Log.Warn("the autopilot ignores zones until the feature level of the cluster is raised to 3", "zone", ms.host.Zone)
		}
		attempts.Record(ctx, "the update of the zone in the member list", failure)
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-retry:
		}
	}
}

// isLevelTooLow reports whether an error from publishOnce means that the cluster's feature level is
// too low.
func (ms *Membership) isLevelTooLow(err error) bool {
	if kv.CodeOf(err) != kv.FailedPrecondition {
		return false
	}
	// Rule out a conflict with another cluster, which has the same error code as a level that is
	// too low. Mistaking one for the other could make the caller stop the member.
	return ms.host.Machine.ClusterLevel() < machine.Level3 && ms.host.Path.CheckConflict() == nil
}

// publishOnce writes this member's settings Zone and NeverVote to the replicated member list,
// unless the list already has these values.
func (ms *Membership) publishOnce(ctx context.Context) error {
	outdated := func(m kv.Member) bool {
		differs := m.Zone != ms.host.Zone || m.NeverVote != ms.host.NeverVote
		return m.ID == ms.host.ID && differs
	}
	if !slices.ContainsFunc(ms.host.Machine.Members(), outdated) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, peercall.Timeout(ms.host.ElectionTimeout))
	defer cancel()
	// Wait until all committed entries are applied, and check the member list again. The local
	// state can be stale after a restart: the member may still be replaying its log, or may have
	// missed an upgrade of the cluster.
	if err := ms.host.Path.Barrier(ctx, kv.Strong); err != nil || !slices.ContainsFunc(ms.host.Machine.Members(), outdated) {
		return err
	}
	if err := ms.host.Machine.RequireLevel(machine.Level3, NeverVoteFeature); err != nil {
		return err
	}
	_, err := ms.host.Path.Write(ctx, func(dst []byte) []byte {
		return machine.EncodePlaceMember(dst, ms.host.ID, ms.host.Zone, ms.host.NeverVote)
	})
	return err
}

// NewEntry returns the member list entry for the new member m, which starts as a learner.
//
// Zone and NeverVote require a cluster at [machine.Level3]. In an older cluster, m.Zone is dropped
// and m.NeverVote is an error.
func (ms *Membership) NewEntry(m kv.Member) (kv.Member, error) {
	m.Learner = true
	if ms.host.Machine.ClusterLevel() < machine.Level3 {
		m.Zone = ""
		if m.NeverVote { // the new member does not retry after the code Unsupported
			return m, kv.Errorf(kv.Unsupported, "it needs feature level 3, but the cluster has level %d", ms.host.Machine.ClusterLevel())
		}
	}
	// A demoted member must stay demoted if it loses its data and rejoins. So copy the flag from
	// any existing member with the same name.
	m.Demoted = slices.ContainsFunc(ms.host.Machine.Members(), func(old kv.Member) bool { return old.Demoted && old.Name == m.Name })
	return m, nil
}

// IsAbsent reports whether the member is disconnected from this member, and has been silent for at
// least d.
func (ms *Membership) IsAbsent(id kv.MemberID, d time.Duration) bool {
	return slices.ContainsFunc(ms.host.Transport.Peers(), func(s transport.PeerStatus) bool {
		return s.ID == uint64(id) && !s.Connected && s.Silent >= d
	})
}

// DemoteMember makes a voter a learner. The member remains a learner until an operator promotes it.
func (ms *Membership) DemoteMember(ctx context.Context, id kv.MemberID) error {
	if err := ms.host.Access.Authorize(ctx, kv.ManageCluster); err != nil {
		return err
	}
	if ms.host.OperatorManaged {
		return kv.Errorf(kv.FailedPrecondition, "members of this cluster are managed as in etcd, which cannot demote a voter: "+
			"remove it, and add it as a learner")
	}
	o, err := ms.host.Reports.Overview(ctx)
	if err != nil {
		return err
	}
	if err := ms.host.Machine.RequireLevel(machine.Level3, "a demotion"); err != nil {
		return err
	}
	if err := o.MayDemote(id); err != nil {
		return err
	}
	if o.Leader == id {
		if err := ms.MoveLeader(ctx, 0); err != nil {
			return fmt.Errorf("transfer leadership: %w", err)
		}
	}
	return ms.ChangeMembers(ctx, machine.MemberChange{Op: machine.DemoteMember, Member: kv.Member{ID: id, Demoted: true}})
}

// RemoveIfAbsent removes the given members from the cluster, but only if all of them are learners
// that do not respond.
func (ms *Membership) RemoveIfAbsent(ctx context.Context, members []kv.Member) error {
	if ms.host.OperatorManaged || slices.ContainsFunc(members, func(m kv.Member) bool { return !m.Learner }) {
		return nil
	}
	o, err := ms.host.Reports.Overview(ctx)
	if err != nil {
		return err
	}
	var changes []machine.MemberChange
	for _, m := range members {
		isAbsentLearner := func(now kv.MemberOverview) bool {
			isAbsent := now.Report == nil && !now.Connected
			return now.ID == m.ID && now.Learner && isAbsent
		}
		if !slices.ContainsFunc(o.Members, isAbsentLearner) {
			return nil
		}
		changes = append(changes, ms.host.Machine.AbsentRemoval(m.ID))
	}
	return ms.ChangeMembers(ctx, changes...)
}
