package simulator

import (
	"errors"
	"fmt"
	"path"
	"slices"

	"github.com/concord-kv/concord/internal/storage/memberfile"
)

// faultFlip inverts a bit on the disk of a member. The member must detect the damage and must not
// return wrong data.
func (s *simulation) faultFlip() {
	m := s.stopForDamage()
	if m == nil {
		return
	}
	if where, ok := m.disk.flipBit(pick(s.faultRand, "wal", "wal", "snap"), s.faultRand); ok {
		m.disk.damaged = true
		s.logf("%s: bit flipped in %s", m, where)
	}
}

// faultDelete deletes a part of a data directory. If this destroys a vote or a log entry, the
// member must never run with its old member ID again.
func (s *simulation) faultDelete() {
	m := s.stopForDamage()
	if m == nil {
		return
	}
	d := m.disk
	log, snapshots := d.files("wal"), d.files("snap")
	if len(snapshots) == 0 {
		return // the member is new
	}
	one := []string{pick(s.faultRand, slices.Concat(log, snapshots)...)}
	names := pick(s.faultRand, log, snapshots, slices.Concat(log, snapshots), one, one, []string{memberfile.Name})
	s.logf("%s: deleted %v", m, names)
	d.replaceFiles(names, nil)
}

// stopForDamage selects a random member, stops it and schedules its restart, so that the caller can
// damage its disk. It does nothing and returns nil if the cluster could not survive the loss of
// this member's data.
func (s *simulation) stopForDamage() *member {
	m := s.faultTarget()
	if !s.canLose(m) {
		return nil
	}
	if m.running() {
		m.crash(crashKill)
		s.restartLater(m)
	}
	return m
}

// oldCopy marks a follower whose disk was replaced by an older copy. The follower does not know
// that it has lost entries, so its vote would be unsafe. The simulator therefore delivers only the
// heartbeats of oldCopy.leader to it.
type oldCopy struct {
	leader *member
	term   uint64
}

func (c *oldCopy) leads() bool { return c.leader.isLeader() && c.leader.state.Term == c.term }

// faultOldCopy replaces a follower's log and snapshots with an older copy from the same term. Once
// the follower notices the lost entries, it must never use its member ID again.
func (s *simulation) faultOldCopy() {
	leader, m, confIndex := s.leader(), s.faultTarget(), s.confIndex
	if leader == nil || leader == m || !m.running() {
		return
	}
	old, log := &oldCopy{leader, leader.state.Term}, &m.expectedLog
	state := log.writtenState
	lastTerm, _ := log.written.termAt(log.written.last())
	if state.Term != old.term || lastTerm != old.term || state.Commit < confIndex {
		return
	}
	files := m.disk.readFiles("wal", "snap")
	s.loop.after(s.settings.election, func() {
		losesOnlyEntries := old.leads() && s.confIndex == confIndex && log.writtenState.Term == state.Term && log.writtenState.Vote == state.Vote
		if s.faultsEnded || !losesOnlyEntries || !m.running() || !s.canLose(m) {
			return
		}
		s.logf("%s: the disk returns to an old copy", m)
		m.crash(crashKill)
		m.disk.replaceFiles(slices.Concat(m.disk.files("wal"), m.disk.files("snap")), files)
		m.oldCopy = old
		m.start()
		s.loop.after(2*s.settings.election, func() {
			// Erase the follower's disk if it has not noticed its lost entries by now.
			if !m.retired {
				m.loseData()
				m.rejoin()
			}
		})
	})
}

// accepts reports whether the member m accepts a message. r names the sender and the channel of the
// message.
func (m *member) accepts(r route) bool {
	sender := m.sim.members[r.from]
	if m.oldCopy != nil {
		return sender == m.oldCopy.leader && m.oldCopy.leads() && r.channel == channelControl
	}
	return !m.process.rejects(sender.id)
}

// endAfterLostEntries records in member.json that the member has lost acknowledged log entries, and
// then ends the process. It is called when a message from a leader reveals the loss.
func (p *process) endAfterLostEntries(cause error) {
	m := p.member
	if !m.disk.damaged {
		violate("%s reports lost entries, although its disk is not damaged: %v", m, cause)
	}
	m.sim.logf("%s ends: %v", m, cause)
	m.sim.stats.detectedLosses++
	p.file.LogLost = true
	p.saveAndEnd()
}

type fileCopy struct {
	name string
	data []byte
}

// files returns the paths of the files in a directory, which need not exist.
func (d *disk) files(dir string) (paths []string) {
	names, _ := d.memory.ReadDir(dir)
	for _, name := range names {
		paths = append(paths, path.Join(dir, name))
	}
	return paths
}

func (d *disk) readFiles(dirs ...string) (copies []fileCopy) {
	for _, dir := range dirs {
		for _, name := range d.files(dir) {
			data, err := d.memory.ReadFile(name)
			if err != nil {
				panic(fmt.Sprintf("simulator: copy a file: %v", err))
			}
			copies = append(copies, fileCopy{name, data})
		}
	}
	return copies
}

// replaceFiles damages the disk by deleting and overwriting the given files. The damage survives a
// crash.
func (d *disk) replaceFiles(deleted []string, written []fileCopy) {
	// Turn off the injected disk faults, so that these changes cannot fail.
	hook := d.memory.Hook
	d.memory.Hook = nil
	var err error
	for _, name := range deleted {
		err = errors.Join(err, d.memory.Remove(name), d.memory.SyncDir(path.Dir(name)))
	}
	for _, f := range written {
		err = errors.Join(err, d.memory.WriteFile(f.name, f.data), d.memory.SyncDir(path.Dir(f.name)))
	}
	if err != nil {
		panic(fmt.Sprintf("simulator: replace files: %v", err))
	}
	d.memory.Hook = hook
	d.damaged = true
}
