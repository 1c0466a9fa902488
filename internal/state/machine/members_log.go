package machine

import (
	"math"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// Removal says why a member was removed. Its numeric values must not change, because members send
// them to each other.
type Removal uint8

const (
	// NotRemoved means that no removal is known for a member ID: the member is still in the
	// cluster, or the ID is unknown.
	NotRemoved Removal = iota
	// RemovedForUnknownCause means that the member was removed while the cluster's feature level
	// was below [Level3], so no cause was recorded.
	RemovedForUnknownCause
	// RemovedPermanently means that the member was removed with [RemoveMember].
	RemovedPermanently
	// RemovedWhileAbsent means that the member was removed by [RemoveAbsentMember], because it was
	// unreachable. If that member comes back online, it joins the cluster again.
	RemovedWhileAbsent
)

// memberLog records which member was promoted last, and why members were removed. It covers only
// changes at feature level 3 or higher. It is immutable.
type memberLog struct {
	lastPromoted      kv.MemberID
	permanent, absent []kv.MemberID // removed by RemoveMember, and by RemoveAbsentMember
}

func (l *memberLog) record(c *MemberChange) {
	switch id := c.Member.ID; c.Op {
	case PromoteMember:
		l.lastPromoted = id
	case RemoveMember:
		l.permanent = append(slices.Clip(l.permanent), id)
	case RemoveAbsentMember:
		l.absent = append(slices.Clip(l.absent), id)
	}
}

// hash does not change h if the log is empty.
func (l *memberLog) hash(h *runningHash) {
	if l.lastPromoted != 0 {
		h.mix(uint64(l.lastPromoted), uint64(PromoteMember))
	}
	for _, id := range l.absent {
		h.mix(uint64(id), uint64(RemoveAbsentMember))
	}
}

func (l *memberLog) write(s *sectionWriter) {
	s.uint(uint64(l.lastPromoted))
	for _, ids := range [...][]kv.MemberID{l.permanent, l.absent} {
		s.uint(uint64(len(ids)))
		for _, id := range ids {
			s.uint(uint64(id))
		}
	}
}

func (l *memberLog) read(s *sectionReader) {
	l.lastPromoted = kv.MemberID(s.uint())
	for _, ids := range [...]*[]kv.MemberID{&l.permanent, &l.absent} {
		s.repeat(math.MaxInt32, func() { *ids = append(*ids, kv.MemberID(s.uint())) })
	}
}

// RemovalOf returns whether and why the member with this ID was removed.
func (m *Machine) RemovalOf(id kv.MemberID) Removal {
	switch s := &m.config.Load().membership; {
	case !slices.Contains(s.removed, id):
		return NotRemoved
	case slices.Contains(s.log.permanent, id):
		return RemovedPermanently
	case slices.Contains(s.log.absent, id):
		return RemovedWhileAbsent
	}
	return RemovedForUnknownCause
}

// LastPromoted returns the member that was most recently promoted from learner to voter, or 0 if
// there is none. It always returns 0 while the cluster's feature level is below [Level3].
func (m *Machine) LastPromoted() kv.MemberID { return m.config.Load().membership.log.lastPromoted }

// AbsentRemoval returns the change with which the autopilot removes a member that has been
// unreachable for too long. The change is a [RemoveAbsentMember] if the cluster's feature level is
// at least 3, and otherwise a [RemoveMember].
func (m *Machine) AbsentRemoval(id kv.MemberID) MemberChange {
	if m.ClusterLevel() < Level3 {
		return MemberChange{Op: RemoveMember, Member: kv.Member{ID: id}}
	}
	return MemberChange{Op: RemoveAbsentMember, Member: kv.Member{ID: id}}
}
