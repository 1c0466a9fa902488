package machine

import (
	"cmp"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// membership is the member table. It is immutable; a change replaces it together with
// Raft's configuration.
type membership struct {
	cluster kv.ClusterID
	members []kv.Member   // sorted by ID
	removed []kv.MemberID // sorted; these IDs can never be used again
	// initialSize is the number of members at bootstrap, or 0 if unknown.
	initialSize int
	log         memberLog
}

func newMembership(cluster kv.ClusterID, members []kv.Member) membership {
	members = cloneMembers(members)
	slices.SortFunc(members, compareMembers)
	return membership{cluster: cluster, initialSize: len(members), members: members}
}

func compareMembers(a, b kv.Member) int { return cmp.Compare(a.ID, b.ID) }

func cloneMembers(members []kv.Member) []kv.Member {
	members = slices.Clone(members)
	for i := range members {
		m := &members[i]
		m.PeerAddrs = slices.Clone(m.PeerAddrs)
		m.ClientAddrs = slices.Clone(m.ClientAddrs)
	}
	return members
}

func (s *membership) find(id kv.MemberID) (int, bool) {
	return slices.BinarySearchFunc(s.members, kv.Member{ID: id}, compareMembers)
}

// apply applies changes to the member table; after an error, the table is invalid. level is the
// cluster's feature level. If updatesOnly is true, only UpdateMember and PlaceMember are allowed.
func (s *membership) apply(changes []MemberChange, level uint32, updatesOnly bool) error {
	s.members = slices.Clone(s.members)
	s.removed = slices.Clone(s.removed)
	for i := range changes {
		c := &changes[i]
		isUpdate := c.Op == UpdateMember || c.Op == PlaceMember
		if updatesOnly && !isUpdate {
			return kv.Errorf(kv.InvalidArgument, "invalid kind %d of a member change: "+
				"members are added, promoted and removed only by Raft configuration changes", c.Op)
		}
		if err := cmp.Or(requireLevel(level, c.Level(), "this change of a member"), checkLevel(&c.Member, level), s.change(c)); err != nil {
			return err
		}
		if level >= Level3 {
			s.log.record(c)
		}
	}
	for i := range changes {
		if err := s.checkPeerAddrs(changes[i].Member.ID); err != nil {
			return err
		}
	}
	if !updatesOnly && !slices.ContainsFunc(s.members, func(m kv.Member) bool { return !m.Learner }) {
		return kv.Errorf(kv.FailedPrecondition, "cannot remove the last voter")
	}
	return nil
}

func (s *membership) change(c *MemberChange) error {
	id := c.Member.ID
	at, ok := s.find(id)
	if c.Op == AddMember {
		return s.add(at, ok, &c.Member)
	}
	if !ok {
		return kv.Errorf(kv.NotFound, "member %v not found: %w", id, kv.ErrMemberNotFound)
	}
	m := &s.members[at]
	switch c.Op {
	case PromoteMember:
		return promote(m, c.Member.Demoted)
	case DemoteMember:
		m.Learner = true
		if c.Member.Demoted {
			m.Demoted = true
		}
	case PlaceMember:
		m.Zone = c.Member.Zone
		m.NeverVote = c.Member.NeverVote
		return checkMemberSize(m)
	case RemoveMember, RemoveAbsentMember:
		s.members = slices.Delete(s.members, at, at+1)
		removedAt, _ := slices.BinarySearch(s.removed, id)
		s.removed = slices.Insert(s.removed, removedAt, id)
	case UpdateMember:
		if c.Member.Name != "" {
			m.Name = c.Member.Name
		}
		if c.Member.Level != 0 {
			m.Level = c.Member.Level
			m.Version = c.Member.Version
		}
		if len(c.Member.PeerAddrs) > 0 {
			m.PeerAddrs = slices.Clone(c.Member.PeerAddrs)
		}
		if len(c.Member.ClientAddrs) > 0 {
			m.ClientAddrs = slices.Clone(c.Member.ClientAddrs)
		}
		return checkMemberSize(m)
	}
	return nil
}

func promote(m *kv.Member, evenIfDemoted bool) error {
	switch {
	case !m.Learner:
		return kv.ErrNotLearner
	case m.NeverVote:
		return kv.Errorf(kv.FailedPrecondition, "member %q never votes: to promote it, first restart it without --never-vote (option NeverVote)",
			m.Name)
	case m.Demoted && !evenIfDemoted:
		return kv.Errorf(kv.FailedPrecondition, "an operator has just demoted member %q", m.Name)
	}
	m.Learner = false
	m.Demoted = false
	return nil
}

func (s *membership) add(at int, exists bool, m *kv.Member) error {
	_, removed := slices.BinarySearch(s.removed, m.ID)
	switch {
	case m.ID == 0:
		return kv.Errorf(kv.InvalidArgument, "invalid member ID 0")
	case exists:
		return kv.Errorf(kv.Exists, "member %v already exists: %w", m.ID, kv.ErrMemberExists)
	case removed:
		return kv.Errorf(kv.Exists, "member ID %v belongs to a removed member and cannot be used again: %w", m.ID, kv.ErrMemberExists)
	case len(s.members) >= maxMembers:
		return kv.Errorf(kv.ResourceExhausted, "too many members: at most %d are allowed", maxMembers)
	}
	if err := checkMemberSize(m); err != nil {
		return err
	}
	s.members = slices.Insert(s.members, at, cloneMembers([]kv.Member{*m})...)
	return nil
}

func checkMemberSize(m *kv.Member) error {
	if n := len(appendMember(nil, m)); n > maxMemberBytes {
		return kv.Errorf(kv.InvalidArgument, "name and addresses of member %v are too long: %d bytes, at most %d are allowed",
			m.ID, n, maxMemberBytes)
	}
	return nil
}

// checkPeerAddrs returns an error if the member with the given ID has a peer address that another
// member also has.
//
// There is one exception: a member that rejoins after data loss is in the table twice, with the
// same name and address. Its old ID is still a voter, and its new ID is a learner. Later, a single
// change promotes the learner and removes the old ID.
func (s *membership) checkPeerAddrs(id kv.MemberID) error {
	at, ok := s.find(id)
	if !ok {
		return nil
	}
	m := &s.members[at]
	for i := range s.members {
		other := &s.members[i]
		rejoins := m.Learner != other.Learner && m.Name != "" && m.Name == other.Name
		if other.ID == id || rejoins {
			continue
		}
		for _, addr := range m.PeerAddrs {
			if slices.Contains(other.PeerAddrs, addr) {
				return kv.Errorf(kv.Exists, "member %v already has the peer address %s: %w", other.ID, addr, kv.ErrMemberExists)
			}
		}
	}
	return nil
}

func (s *membership) hash(h *runningHash) {
	var buf []byte
	for i := range s.members {
		buf = appendMember(buf, &s.members[i])
	}
	h.mix(uint64(s.cluster), uint64(len(s.members)))
	h.bytes(buf)
	for _, id := range s.removed {
		h.mix(uint64(id), uint64(kindMembers))
	}
	s.log.hash(h)
}
