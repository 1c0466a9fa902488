package member

import (
	"cmp"
	"context"
	"slices"

	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// serveJoin handles the request of a new member to join the cluster. The response also lists the
// disaster recoveries that this cluster has gone through.
func (n *Node) serveJoin(ctx context.Context, r joinRequest) (joinResponse, error) {
	members, err := n.admitMember(ctx, r)
	n.record.NoteJoin(r.Member, err)
	return joinResponse{membersResponse: members, Recoveries: n.histories.Recoveries()}, err
}

// admitMember adds a new member as a learner. If an existing member has the same address:
//   - It is replaced if it was added but never started.
//   - It is replaced if it is a learner with the same name, because it cannot be running any more.
//   - It is removed if it is an absent learner or a dead voter, because it would block its
//     replacement.
//   - If it is a voter with the same name, it remains until the autopilot promotes the new member.
func (n *Node) admitMember(ctx context.Context, r joinRequest) (membersResponse, error) {
	m := r.Member
	n.endConflict(m)
	// Check whether the joining member is a voter that has lost its data, and record this as a
	// possible cause of a lost quorum. This must precede the linearizable read below, which fails
	// without a quorum.
	for _, other := range n.machine.Members() {
		takesItsPlace := other.ID != m.ID && other.Name == m.Name && membership.SharesAddr(other, m)
		if takesItsPlace && !other.Learner {
			n.RecordEmptyStart(other)
		}
	}
	if err := cmp.Or(n.path.CheckConflict(), n.path.Barrier(ctx, kv.Strong)); err != nil {
		return membersResponse{}, err
	}
	if n.machine.Removed(m.ID) {
		return membersResponse{}, kv.Errorf(kv.NotFound, "member ID %v was removed, and cannot be used again: %w", m.ID, kv.ErrMemberNotFound)
	}
	m = n.NewEntry(m)
	if changes := n.admissionChanges(m); len(changes) > 0 {
		if err := n.ChangeMembers(ctx, changes...); err != nil {
			return membersResponse{}, err
		}
	}
	if err := n.path.Barrier(ctx, kv.Strong); err != nil {
		return membersResponse{}, err
	}
	return membersResponse{Cluster: n.machine.Cluster(), Members: n.machine.Members()}, nil
}

// admissionChanges returns the changes of the member list that admit m, by the rules of
// admitMember.
func (n *Node) admissionChanges(m kv.Member) []machine.MemberChange {
	changes := []machine.MemberChange{{Op: machine.AddMember, Member: m}}
	settings := n.machine.Settings()
	for _, other := range n.machine.Members() {
		if other.ID == m.ID {
			changes = nil // the response to an earlier request was lost
			continue
		}
		if !membership.SharesAddr(other, m) {
			continue
		}
		neverStarted := other.Name == ""
		isFormerLearner := other.Name == m.Name && other.Learner
		mayReplaceDead := other.Name != m.Name && !m.NeverVote && settings.Autopilot
		switch {
		case neverStarted, isFormerLearner:
			changes = slices.Insert(changes, 0, machine.MemberChange{Op: machine.RemoveMember, Member: kv.Member{ID: other.ID}})
		case other.Learner && n.IsAbsent(other.ID, n.cfg.ElectionTimeout),
			mayReplaceDead && n.IsAbsent(other.ID, settings.DeadAfter):
			changes = slices.Insert(changes, 0, n.machine.AbsentRemoval(other.ID))
		}
	}
	return changes
}
