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

// checkComplete checks the report of a member that all configuration changes up to an index are complete. After this report,
// the previous voters may be shut down. A majority of the new voters must therefore have stored the change, so that they never
// restart with an earlier configuration.
func (m *member) checkComplete(index uint64) {
	s := m.sim
	for len(s.activeConfs) > 1 && s.activeConfs[1].index <= index {
		s.activeConfs = s.activeConfs[1:]
		if !slices.ContainsFunc(s.activeConfs, s.isStored) {
			violate("%s reports that the configuration change %d is complete, but no majority of the new voters has stored its commit index",
				m, s.activeConfs[0].index)
		}
	}
}

// isStored reports whether the Raft configuration conf is durable, which requires two things. First, conf is not a joint
// configuration. Second, the disks of a majority of its voters show conf as committed, so these voters would restart with conf or
// a later configuration.
func (s *simulation) isStored(conf appliedConf) bool {
	return len(conf.state.GetVotersOutgoing()) == 0 && s.isMajority(conf.state.GetVoters(), func(m *member) bool {
		return max(m.expectedLog.writtenState.Commit, m.expectedLog.startSnapshot) >= conf.index
	})
}

// isMajority reports whether the given predicate is true for a majority of the voters. It also returns true if the list of voters
// is empty.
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

// canLose reports whether the cluster must survive the loss of the given member's data. Only then may the simulator destroy this
// data. A majority of the voters must keep intact data in every Raft configuration that may still be in use. These are the
// configuration from the last membership change that a member has reported as complete, and all later ones.
func (s *simulation) canLose(lost *member) bool {
	if !lost.isIntact() {
		return false
	}
	survives := func(m *member) bool { return m != lost && m.isIntact() }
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

// canFinish reports whether enough voters are available to complete the given membership changes, starting from the newest Raft
// configuration. The available voters must form a majority both during and after the changes. The function in the parameter
// "available" decides which voters count.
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
