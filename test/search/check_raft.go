package search

import (
	"bytes"
	"hash/crc32"
	"io"
	"slices"
	"sync"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/kv"
)

// raftChecker checks the safety of Raft across all members. For example, all members must apply the
// same entry at a log index, and no member may vote twice in a term.
type raftChecker struct {
	report *report

	mu         sync.Mutex
	cluster    kv.ClusterID
	entries    map[uint64]appliedEntry // by index
	times      map[uint64]time.Time    // when the first member has applied an index
	hashes     map[uint64]uint64       // of the state, by index
	lastChange uint64                  // the highest index of a membership change
	votes      map[ballot]kv.MemberID
	// forbidden contains the members that must never send a Raft message again, because they have
	// lost their stored vote or log entries. The values describe the loss.
	forbidden map[kv.MemberID]string
	appends   map[[2]kv.MemberID]repeatedAppend // by leader and follower
	suspended bool                              // while a disaster breaks the conditions of Raft
}

type appliedEntry struct {
	term           uint64
	checksum       uint32
	changesMembers bool
}

// repeatedAppend counts how often in a row a leader has sent a follower the log entries that start
// at the same index.
type repeatedAppend struct {
	term, index uint64
	copies      int
}

// maxCopies is how many times in a row a leader may send the same entries to a follower. Lost
// messages cause far fewer repeats, because a leader waits for a response before it resends.
const maxCopies = 10

type ballot struct {
	voter kv.MemberID
	term  uint64
}

func newRaftChecker(r *report) *raftChecker {
	checker := &raftChecker{report: r}
	checker.reset()
	return checker
}

// reset begins a new history.
func (r *raftChecker) reset() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.entries = map[uint64]appliedEntry{}
	r.times = map[uint64]time.Time{}
	r.hashes = map[uint64]uint64{}
	r.lastChange = 0
	r.cluster = 0
	r.votes = map[ballot]kv.MemberID{}
	r.forbidden = map[kv.MemberID]string{}
	r.appends = map[[2]kv.MemberID]repeatedAppend{}
	r.suspended = false
}

// suspend ends the checks until the next reset.
func (r *raftChecker) suspend() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.suspended = true
}

func (r *raftChecker) isSuspended() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.suspended
}

func (r *raftChecker) forbid(id kv.MemberID, cause string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forbidden[id] = cause
}

// applied checks that all members apply the same entry at an index.
func (r *raftChecker) applied(name string, index uint64, e appliedEntry) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e.changesMembers {
		r.lastChange = max(r.lastChange, index)
	}
	first, known := r.entries[index]
	if !known {
		r.entries[index] = e
		r.times[index] = time.Now()
	} else if e != first && !r.suspended {
		r.report.fail("two entries are committed at index %d: %s applies %+v, but the first was %+v", index, name, e, first)
	}
}

// appliedAt returns when the log entry was first applied by any member. It returns the zero time if
// that has not happened since r was reset.
func (r *raftChecker) appliedAt(index uint64) time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.times[index]
}

func (r *raftChecker) hasChangeAfter(index uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lastChange > index
}

// hashed checks that all members and backups have the same state at an index.
func (r *raftChecker) hashed(name string, index, hash uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	first, known := r.hashes[index]
	if !known {
		r.hashes[index] = hash
	} else if hash != first && !r.suspended {
		r.report.fail("the state of %s at index %d has the hash %x, but the first was %x", name, index, hash, first)
	}
}

// sent checks a Raft message that a member sends. The argument applied is the index of the last
// entry that this member has applied.
func (r *raftChecker) sent(name string, applied uint64, m *raftpb.Message) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.suspended {
		return
	}
	from := kv.MemberID(m.GetFrom())
	if cause, forbidden := r.forbidden[from]; forbidden {
		r.report.fail("%s uses the ID %v again, although %s", name, from, cause)
	}
	switch m.GetType() {
	case raftpb.MsgPreVote:
		r.checkCampaign(name, applied, m)
	case raftpb.MsgVote:
		r.checkCampaign(name, applied, m)
		r.checkVote(name, ballot{voter: from, term: m.GetTerm()}, from)
	case raftpb.MsgVoteResp:
		if !m.GetReject() {
			r.checkVote(name, ballot{voter: from, term: m.GetTerm()}, kv.MemberID(m.GetTo()))
		}
	}
}

// appendQueued checks that a leader does not resend the same log entries too often. Call it for
// each MsgApp that the transport has accepted.
func (r *raftChecker) appendQueued(name string, m *raftpb.Message) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.suspended || len(m.GetEntries()) == 0 {
		return
	}
	link := [2]kv.MemberID{kv.MemberID(m.GetFrom()), kv.MemberID(m.GetTo())}
	last := r.appends[link]
	if last.term != m.GetTerm() || last.index != m.GetIndex() {
		last = repeatedAppend{term: m.GetTerm(), index: m.GetIndex()}
	}
	last.copies++
	r.appends[link] = last
	// Fail if the leader has sent too many copies of the same entries. They can use up the
	// bandwidth, so that the follower never catches up.
	if last.copies > maxCopies {
		r.report.fail("%s has sent the entries after index %d to %v more than %d times", name, last.index, link[1], maxCopies)
	}
}

func (r *raftChecker) checkVote(name string, b ballot, candidate kv.MemberID) {
	r.report.count("vote")
	if first, voted := r.votes[b]; voted && first != candidate {
		r.report.fail("%s (%v) votes twice in term %d: for %v and for %v", name, b.voter, b.term, first, candidate)
	}
	r.votes[b] = candidate
}

// checkCampaign checks that a Raft candidate has at most one unapplied membership change in its
// log.
func (r *raftChecker) checkCampaign(name string, applied uint64, m *raftpb.Message) {
	last := m.GetIndex()
	if r.entries[last].term != m.GetLogTerm() {
		return // the log of the candidate may differ from the committed one
	}
	var changes []uint64
	for index := applied + 1; index <= last; index++ {
		if r.entries[index].changesMembers {
			changes = append(changes, index)
		}
	}
	// A candidate must not have two unapplied membership changes. A majority of the voters that it
	// knows might then not overlap with a majority of the current voters.
	if len(changes) > 1 {
		r.report.fail("%s campaigns without the membership changes at the indexes %v, which are in its log", name, changes)
	}
}

// observedMachine wraps the state machine of a member, and passes each applied entry to the
// raftChecker. For the fault skipCommand, it also makes the member ignore a write.
type observedMachine struct {
	replica.Machine
	process *process
	raft    *raftChecker
}

func (o observedMachine) Apply(at replica.Position, commands [][]byte, results []any) {
	e := appliedEntry{term: at.Term}
	for _, command := range commands {
		e.checksum = crc32.Update(e.checksum, crc32.IEEETable, command)
	}
	o.record(at.Index, e)
	skipped := slices.IndexFunc(commands, func(command []byte) bool { return bytes.Contains(command, []byte(skippedKey)) })
	if skipped >= 0 && o.process.machine.state().diverged {
		o.process.differs.Store(true)
		o.applyWithout(skipped, at, commands, results)
		return
	}
	o.Machine.Apply(at, commands, results)
	if o.process.isTrusted() {
		index, hash := o.Hash()
		o.raft.hashed(o.process.machine.name, index, hash)
	}
}

func (o observedMachine) applyWithout(skipped int, at replica.Position, commands [][]byte, results []any) {
	others := slices.Delete(slices.Clone(commands), skipped, skipped+1)
	got := make([]any, len(others))
	o.Machine.Apply(at, others, got)
	copy(results, slices.Insert(got, skipped, any(kv.ErrUnavailable)))
}

func (o observedMachine) ApplyMembers(at replica.Position, change []byte) any {
	result := o.Machine.ApplyMembers(at, change)
	_, rejected := result.(error)
	o.record(at.Index, appliedEntry{term: at.Term, checksum: crc32.ChecksumIEEE(change), changesMembers: !rejected})
	m, isNew := o.process.machine, false
	m.update(func(s *machineState) {
		isNew = at.Index > s.lastChange
		s.lastChange = max(s.lastChange, at.Index)
	})
	if isNew {
		m.notify(membershipChange, 0)
	}
	if isNew && o.raft.hasChangeAfter(at.Index) {
		m.notify(lateChange, 0)
	}
	return result
}

func (o observedMachine) Restore(r io.Reader) error {
	o.process.restores.Add(1)
	o.process.differs.Store(false)
	err := o.Machine.Restore(r)
	index, _ := o.Hash()
	o.process.applied.Store(index)
	if o.process.node.Load() != nil {
		o.raft.report.count("a member has received a snapshot")
	}
	return err
}

func (o observedMachine) record(index uint64, e appliedEntry) {
	o.process.applied.Store(index)
	o.raft.applied(o.process.machine.name, index, e)
	isOpen := o.process.node.Load() != nil
	if o.process.appliedTerm.Swap(e.term) != e.term && isOpen {
		o.process.machine.notify(newTerm, 0)
	}
}

// observedTransport wraps the transport of a member, and passes the outgoing Raft messages, except
// heartbeats, to the raftChecker.
type observedTransport struct {
	replica.Transport
	process *process
	raft    *raftChecker
}

// wireRaft is the first byte of a payload that contains only a Raft message; see
// internal/replica/core/wire.go.
const wireRaft = 1

func (o observedTransport) Send(to uint64, ch replica.Channel, payload []byte) bool {
	p, m := o.process, new(raftpb.Message)
	isRaftMessage := payload[0] == wireRaft && proto.Unmarshal(payload[1:], m) == nil
	if !isRaftMessage || p.crashed.Load() {
		return o.Transport.Send(to, ch, payload)
	}
	o.raft.sent(p.machine.name, p.applied.Load(), m)
	if m.GetType() == raftpb.MsgTimeoutNow {
		p.machine.notify(orderedTransfer, 0)
	}
	transfersAtStop := m.GetType() == raftpb.MsgTimeoutNow && p.ctx.Err() != nil
	if transfersAtStop {
		o.raft.report.count(transferAtStop)
	}
	isAppend := m.GetType() == raftpb.MsgApp
	if isAppend && p.leaderTerm.Swap(m.GetTerm()) != m.GetTerm() {
		p.machine.hasLed.Store(true)
		p.machine.notify(wonElection, 0)
	}
	queued := o.Transport.Send(to, ch, payload)
	if isAppend && queued {
		o.raft.appendQueued(p.machine.name, m)
	}
	return queued
}
