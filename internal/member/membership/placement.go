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

// PublishPlacement writes this member's zone, and whether it may vote, to the member list. It
// retries after a failure.
func (ms *Membership) PublishPlacement(ctx context.Context) error {
	for {
		changed := ms.host.Machine.ConfigChanged()
		var retry <-chan time.Time
		err := ms.publishOnce(ctx)
		if err != nil {
			retry = time.After(ms.host.ElectionTimeout)
		}
		attempts.Record(ctx, "the update of the zone in the member list", err)
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-retry:
		}
	}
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
	// state can be stale after a restart, because the member may still be replaying its log.
	if err := ms.host.Path.Barrier(ctx, kv.Strong); err != nil || !slices.ContainsFunc(ms.host.Machine.Members(), outdated) {
		return err
	}
	_, err := ms.host.Path.Write(ctx, func(dst []byte) []byte {
		return machine.EncodePlaceMember(dst, ms.host.ID, ms.host.Zone, ms.host.NeverVote)
	})
	return err
}

// NewEntry returns the member list entry for the new member m, which starts as a learner.
func (ms *Membership) NewEntry(m kv.Member) kv.Member {
	m.Learner = true
	// A demoted member must stay demoted if it loses its data and rejoins. So copy the flag from
	// any existing member with the same name.
	m.Demoted = slices.ContainsFunc(ms.host.Machine.Members(), func(old kv.Member) bool { return old.Demoted && old.Name == m.Name })
	return m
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
