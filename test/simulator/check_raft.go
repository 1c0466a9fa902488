package simulator

import (
	"slices"

	"go.etcd.io/raft/v3/confchange"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/storage/raftlog"
)

// checkOutput checks the output of the replica core before the process executes it.
func (m *member) checkOutput(out *core.Output) {
	sim := m.sim
	for i := range out.Writes {
		m.checkWrite(&out.Writes[i].Batch)
		if state := out.Writes[i].Batch.State; state.Vote != 0 {
			m.process.logWriter.votes = append(m.process.logWriter.votes, pendingVote{out.Writes[i].Seq, state})
		}
	}
	s, old := &out.State, &m.state
	if s.Term < old.Term || s.Commit < old.Commit || s.Applied < old.Applied {
		violate("%s: term, commit index or applied index decreased from %+v to %+v", m, *old, *s)
	}
	if s.Role == core.Leader && sim.raft.recordLeader(m.id, s.Term) {
		sim.stats.elections++
		m.contacts.leaderSince = sim.loop.now
		m.contacts.commits = commitAges{due: old.Commit, recordedAt: sim.loop.now}
		sim.logf("%s leads term %d", m, s.Term)
		m.checkLeader(s.Term)
	}
	if s.Role == core.Leader {
		m.contacts.commits.record(s.Commit, sim.loop.now, sim.settings.election)
	}
	if s.Commit > old.Commit || old.Term == 0 {
		m.checkCommit(max(old.Commit, m.expectedLog.issued.first), s.Commit)
	}
	m.checkComplete(s.Complete)
	m.checkPause(out)
	m.expectedLog.outputConf = m.expectedLog.conf
}

// checkWrite records the log entries that a replica core writes. Entries with the same index and
// term must be equal in all logs.
func (m *member) checkWrite(b *raftlog.Batch) {
	logs := &m.expectedLog.issued
	before, known := uint64(0), false
	if len(b.Entries) > 0 && !b.Reset {
		before, known = logs.termAt(b.Entries[0].Index - 1)
	} else if b.Reset {
		before, known = b.Snapshot.Term, true
	}
	for i := range b.Entries {
		e := &b.Entries[i]
		if known {
			m.sim.raft.recordEntry(m.id, entryID{e.Index, e.Term}, entryContent{hashBytes(e.Data) ^ uint64(e.Type), before})
		}
		before, known = e.Term, true
		if raftpb.EntryType(e.Type) != raftpb.EntryNormal {
			m.sim.raft.confChanges[entryID{e.Index, e.Term}] = decodeConfChange(e.Index, e.Data)
		}
	}
	logs.write(b)
}

// checkStartCommit checks that a starting member has at most one configuration change after its
// commit index.
func (m *member) checkStartCommit(commit uint64) {
	var changes []uint64
	log := &m.expectedLog.written
	for index := commit + 1; index < log.end(); index++ {
		term, _ := log.termAt(index)
		if m.sim.raft.confChanges[entryID{index, term}] != nil {
			changes = append(changes, index)
		}
	}
	// After two configuration changes, the old and the new majority may not overlap, so each could
	// elect a leader.
	if len(changes) > 1 {
		violate("%s starts with the commit index %d, which the configuration changes %v follow", m, commit, changes)
	}
}

// pendingVote is a Raft vote that is not durable yet. It takes effect when the log write with the
// number seq completes.
type pendingVote struct {
	seq   uint64
	state raftlog.HardState
}

// checkVotes passes this member's Raft votes to the simulator's safety check once they are durable.
// Call it when all log writes up to the sequence number seq are complete.
func (p *process) checkVotes(seq uint64) {
	for b := &p.logWriter.votes; len(*b) > 0 && (*b)[0].seq <= seq; *b = (*b)[1:] {
		s := (*b)[0].state
		p.member.sim.raft.recordVote(p.member.id, s.Term, s.Vote)
	}
}

// checkLeader checks two invariants for a new leader. Its vote for itself must be on disk. Its log
// must contain all entries that were committed in earlier terms (leader completeness, Ongaro
// 3.6.3).
func (m *member) checkLeader(term uint64) {
	h := m.sim.raft
	if h.votes[voteID{m.id, term}] != m.id {
		violate("%s leads term %d before its own vote is durable", m, term)
	}
	last := h.committedBefore(term)
	if last == 0 || last < m.expectedLog.issued.first {
		return
	}
	if got, ok := m.expectedLog.issued.termAt(last); !ok || got != h.committed[last].term {
		violate("%s leads term %d without the committed entry %d of term %d (its log ends at %d)",
			m, term, last, h.committed[last].term, m.expectedLog.issued.last())
	}
}

// checkCommit reports a violation if a member commits entries that no majority has stored.
func (m *member) checkCommit(from, to uint64) {
	h := m.sim.raft
	for i := max(from, 1); i <= to; i++ {
		term, ok := m.expectedLog.issued.termAt(i)
		if !ok {
			continue // the entry is in a snapshot
		}
		if !h.recordCommit(m.id, entryID{i, term}) || i == 1 {
			continue
		}
		if i == to { // a leader advances the commit index only to an entry of its own term
			h.commits[term] = i
		}
		isStored := func(conf *raftpb.ConfState) bool {
			return conf != nil && m.sim.onMajority(conf.GetVoters(), i, term) && m.sim.onMajority(conf.GetVotersOutgoing(), i, term)
		}
		// The configuration may have changed in the same Raft step that committed this entry. So
		// also accept a majority of the previous configuration.
		if !isStored(m.expectedLog.conf) && !isStored(m.expectedLog.outputConf) {
			violate("%s commits entry %d of term %d, but no majority has stored it", m, i, term)
		}
	}
}

// onMajority reports whether a majority of the voters has stored an entry.
func (s *simulation) onMajority(voters []uint64, index, term uint64) bool {
	return s.isMajority(voters, func(m *member) bool {
		got, ok := m.expectedLog.written.termAt(index)
		return ok && got == term || !ok && index < m.expectedLog.written.first
	})
}

func (s *simulation) memberByID(id uint64) *member {
	i := slices.IndexFunc(s.members, func(m *member) bool { return m.id == id })
	if i < 0 {
		return nil
	}
	return s.members[i]
}

func decodeConfChange(index uint64, data []byte) *raftpb.ConfChangeV2 {
	change := &raftpb.ConfChangeV2{}
	if err := proto.Unmarshal(data, change); err != nil {
		violate("entry %d is not a valid configuration change: %v", index, err)
	}
	return change
}

// trackConfChange updates the expected configuration of a member that has applied the change e.
func (m *member) trackConfChange(e *raftpb.Entry) {
	cc := decodeConfChange(e.GetIndex(), e.GetData())
	changer := confchange.Changer{Tracker: tracker.MakeProgressTracker(1, 0), LastIndex: 1}
	cfg, progress, err := confchange.Restore(changer, m.expectedLog.conf)
	if err == nil {
		changer.Tracker.Config, changer.Tracker.Progress = cfg, progress
		if cc.LeaveJoint() {
			cfg, progress, err = changer.LeaveJoint()
		} else if auto, ok := cc.EnterJoint(); ok {
			cfg, progress, err = changer.EnterJoint(auto, cc.GetChanges()...)
		} else {
			cfg, progress, err = changer.Simple(cc.GetChanges()...)
		}
	}
	if err != nil {
		violate("%s accepted an invalid configuration change: %v", m, err)
	}
	changer.Tracker.Config, changer.Tracker.Progress = cfg, progress
	m.expectedLog.conf = changer.Tracker.ConfState()
	if e.GetIndex() > m.sim.confIndex {
		m.sim.conf, m.sim.confIndex = m.expectedLog.conf, e.GetIndex()
		m.sim.activeConfs = append(m.sim.activeConfs, appliedConf{m.sim.confIndex, m.sim.conf})
		m.sim.checkVoters(m.sim.conf)
	}
	m.sim.logf("%s has voters %x learners %x", m, m.expectedLog.conf.GetVoters(), m.expectedLog.conf.GetLearners())
}
