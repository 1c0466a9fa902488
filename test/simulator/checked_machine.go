package simulator

import (
	"io"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/kv"
)

// checkedMachine wraps a member's state machine to check each applied entry. The entry's results
// and state hash must be the same on all members, and again after a restart. They must also agree
// with the reference model.
type checkedMachine struct {
	replica.Machine // the real machine, or an injected bug that wraps it

	member *member
}

func (m *member) newCheckedMachine(p *process) replica.Machine {
	var wrapped replica.Machine = p.machine
	if bug := m.sim.bug(); bug.Machine != nil {
		wrapped = bug.Machine(m, wrapped)
	}
	return &checkedMachine{wrapped, m}
}

func (s *checkedMachine) Apply(at core.Position, commands [][]byte, results []any) {
	if results == nil { // no client waits on this member, but the checks need the results
		results = make([]any, len(commands))
	}
	s.Machine.Apply(at, commands, results)
	sim := s.member.sim
	sim.raft.recordTime(s.member.id, at.Index, at.Now)
	s.recordState(at.Index)
	sim.raft.recordResults(s.member.id, at.Index, hashResults(results))
	if at.Index <= sim.modelIndex {
		return
	}
	sim.modelIndex++
	if at.Index != sim.modelIndex {
		violate("%s applies entry %d, but entry %d has not been applied", s.member, at.Index, sim.modelIndex)
	}
	sim.checkClusterTime(at.Now)
	sim.model.advanceTime(sim, kv.Time(at.Now))
	for i, bytes := range commands {
		sim.model.applyCommand(sim, at.Term, bytes, results[i])
	}
	s.member.checkQuotas()
	s.member.checkLevel()
}

func (s *checkedMachine) ApplyMembers(at core.Position, change []byte) any {
	res := s.Machine.ApplyMembers(at, change)
	s.member.sim.raft.recordTime(s.member.id, at.Index, at.Now)
	s.recordState(at.Index)
	if at.Index > s.member.sim.modelIndex {
		s.member.sim.modelIndex++
		s.member.sim.model.advanceTime(s.member.sim, kv.Time(at.Now))
	}
	return res
}

func (s *checkedMachine) Restore(r io.Reader) error {
	if err := s.Machine.Restore(r); err != nil {
		return err
	}
	index, hash := s.Hash()
	s.member.sim.raft.recordStateHash(s.member.id, index, hash)
	return nil
}

func (s *checkedMachine) recordState(index uint64) {
	at, hash := s.Hash()
	if at != index {
		violate("%s: machine reports index %d after entry %d", s.member, at, index)
	}
	s.member.sim.raft.recordStateHash(s.member.id, index, hash)
	s.member.sim.trace.add(uint64(s.member.number), index, hash)
}

// hashResults returns a hash of the results of a log entry's commands, or 0 without commands.
func hashResults(results []any) uint64 {
	if len(results) == 0 {
		return 0
	}
	return hashBytes([]byte(describeResults(results)))
}

var _ replica.Machine = (*checkedMachine)(nil)
