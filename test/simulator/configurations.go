package simulator

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"
)

// appliedConf is a configuration that a member has applied, with the index of its log entry.
type appliedConf struct {
	index uint64
	state *raftpb.ConfState
}

// checkComplete verifies a member's claim that the membership changes up to index are complete.
func (m *member) checkComplete(index uint64) {
	s := m.sim
	for len(s.activeConfs) > 1 && s.activeConfs[1].index <= index {
		s.activeConfs = s.activeConfs[1:]
		// Check that a majority of the new voters has stored the commit index of the membership
		// change. If not, a restart could bring back the old configuration, whose voters may be
		// gone.
		if !slices.ContainsFunc(s.activeConfs, s.isStored) {
			violate("%s reports that the configuration change %d is complete, but no majority of the new voters has stored its commit index",
				m, s.activeConfs[0].index)
		}
	}
}

// isStored reports whether a majority of the configuration's voters has recorded on disk that it is
// committed. It returns false for a joint configuration.
func (s *simulation) isStored(conf appliedConf) bool {
	return len(conf.state.GetVotersOutgoing()) == 0 && s.isMajority(conf.state.GetVoters(), func(m *member) bool {
		return max(m.expectedLog.writtenState.Commit, m.expectedLog.startSnapshot) >= conf.index
	})
}

// isMajority reports whether the given predicate is true for a majority of the voters. It also
// returns true if the list of voters is empty.
func (s *simulation) isMajority(voters []uint64, counts func(*member) bool) bool {
	count := 0
	for _, id := range voters {
		if counts(s.memberByID(id)) {
			count++
		}
	}
	return len(voters) == 0 || count > len(voters)/2
}

// isIntact reports whether no fault has damaged or deleted the data of the member.
func (m *member) isIntact() bool { return !m.retired && !m.disk.damaged }

// canLose reports whether the cluster would survive the loss of the given member's data.
func (s *simulation) canLose(lost *member) bool {
	if !lost.isIntact() {
		return false
	}
	survives := func(m *member) bool { return m != lost && m.isIntact() }
	// A majority must keep its data in every Raft configuration that may still be in use.
	for _, conf := range s.activeConfs {
		if !s.isMajority(conf.state.GetVoters(), survives) || !s.isMajority(conf.state.GetVotersOutgoing(), survives) {
			return false
		}
	}
	for id, change := range s.raft.confChanges {
		wasReplaced := id.index <= s.raft.lastCommitted() && s.raft.committed[id.index].term != id.term
		if id.index > s.modelIndex && !wasReplaced && !s.canFinish(change.GetChanges(), survives) {
			return false
		}
	}
	return true
}

// canFinish reports whether the membership changes can be completed, starting from the newest Raft
// configuration. This needs a majority of available voters during and after the changes. The
// callback decides whether a member is available.
func (s *simulation) canFinish(changes []*raftpb.ConfChangeSingle, available func(*member) bool) bool {
	voters := slices.Clone(s.conf.GetVoters())
	for _, c := range changes {
		voters = slices.DeleteFunc(voters, func(id uint64) bool { return id == c.GetNodeId() })
		if c.GetType() == raftpb.ConfChangeAddNode {
			voters = append(voters, c.GetNodeId())
		}
	}
	isJoint := len(changes) > 1
	if isJoint && !s.isMajority(s.conf.GetVoters(), available) {
		return false
	}
	return s.isMajority(voters, available)
}
