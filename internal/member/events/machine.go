package events

import (
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// observedMachine is the state machine of a member, extended so that it reports each applied log
// entry to observers. Only the goroutine that applies entries calls its methods.
type observedMachine struct {
	replica.Machine
	state  *machine.Machine
	events *Events
	// replayUntil is the index of the last entry that was in the log when the member started.
	replayUntil uint64
	replayed    bool // the entry replayUntil has been applied
}

// WrapMachine wraps the state machine m so that observers learn of each applied log entry. The
// argument "state" is the replicated state that m modifies. replayUntil is the last index that was
// in the log at startup.
func (e *Events) WrapMachine(member kv.MemberID, m replica.Machine, state *machine.Machine, replayUntil uint64) replica.Machine {
	replayed := replayUntil <= uint64(state.Status().Applied)
	e.raft.recovering = !replayed
	e.member = uint64(member)
	e.raft.reported.Member = uint64(member)
	e.raft.isLearner = func() bool {
		return slices.ContainsFunc(state.Members(), func(m kv.Member) bool { return m.ID == member && m.Learner })
	}
	if !replayed {
		e.raftChanged(func(*raftState) {})
	}
	return &observedMachine{Machine: m, state: state, events: e, replayUntil: replayUntil, replayed: replayed}
}

func (m *observedMachine) Apply(at replica.Position, commands [][]byte, results []any) {
	o := m.events.Hub.Load()
	if details := needsDetails(o, commands); details || o.Apply != nil {
		if details && results == nil { // no call on this member waits for the results
			results = make([]any, len(commands))
		}
		m.applyObserved(o, at, commands, results)
	} else {
		m.Machine.Apply(at, commands, results)
	}
	if o.Proposal != nil && at.Index > m.replayUntil {
		m.reportProposals(o, at, commands)
	}
	m.entryApplied(at.Index)
}

// needsDetails reports whether the observer o needs the results of the commands. Observers use only
// the results of commands that concern leases, expiry, compaction or membership.
func needsDetails(o *observe.Observer, commands [][]byte) bool {
	observesExpiry := o.Lease != nil || o.Expiry != nil
	observesDetails := observesExpiry || o.Compaction != nil || o.Membership != nil
	return observesDetails && slices.ContainsFunc(commands, machine.HasDetails)
}

func (m *observedMachine) reportProposals(o *observe.Observer, at replica.Position, commands [][]byte) {
	var ev observe.Proposal
	for _, command := range commands {
		trace := machine.TraceOf(command)
		if trace == nil {
			continue
		}
		if ev.Start.IsZero() {
			ev = m.events.proposal(at)
		}
		ev.Trace = observe.NewTrace(trace)
		o.Proposal(ev)
	}
}

// proposal returns the event for the entry that this member has just applied, with the times at
// which the member received, logged, committed and applied it.
func (e *Events) proposal(at replica.Position) observe.Proposal {
	now := time.Now()
	times := e.Times.Of(at.Index)
	ev := observe.Proposal{Member: e.member, Role: e.role(), Index: at.Index, Term: at.Term, Start: now}
	for _, t := range [...]time.Time{times.Committed, times.Logged, times.Queued} {
		if !t.IsZero() {
			ev.Start = t // the earliest known time
		}
	}
	sinceStart := func(t time.Time, atLeast time.Duration) time.Duration {
		if t.IsZero() {
			return 0
		}
		return max(t.Sub(ev.Start), atLeast)
	}
	p := &ev.Phases
	p.Logged = sinceStart(times.Logged, 0)
	p.Committed = sinceStart(times.Committed, p.Logged)
	p.Applied = sinceStart(now, max(p.Committed, 1))
	return ev
}

func (m *observedMachine) ApplyMembers(at replica.Position, change []byte) any {
	result := m.Machine.ApplyMembers(at, change)
	m.entryApplied(at.Index)
	if _, failed := result.(error); failed || len(change) == 0 {
		return result
	}
	m.events.raftChanged(func(*raftState) {}) // this member may be a voter now
	if at.Index > m.replayUntil {
		m.reportMembers(m.events.Hub.Load(), at.Index, machine.DecodeMemberChanges(change))
	}
	return result
}

func (m *observedMachine) reportMembers(o *observe.Observer, index uint64, changes []machine.MemberChange) {
	if o.Membership == nil {
		return
	}
	for _, c := range changes {
		o.Membership(observe.Membership{
			Kind: membershipKinds[c.Op], Member: uint64(c.Member.ID), Index: index,
			Members: len(m.state.Members()), Learner: c.Op == machine.AddMember && c.Member.Learner,
		})
	}
}

var membershipKinds = map[machine.MemberOp]observe.MembershipKind{
	machine.AddMember: observe.MemberAdded, machine.PromoteMember: observe.MemberPromoted,
	machine.RemoveMember: observe.MemberRemoved, machine.UpdateMember: observe.MemberUpdated,
	machine.DemoteMember: observe.MemberDemoted, machine.PlaceMember: observe.MemberUpdated, machine.RemoveAbsentMember: observe.MemberRemoved,
}

// entryApplied is called after a log entry was applied. It tells the observers when the log replay
// at startup is complete.
func (m *observedMachine) entryApplied(index uint64) {
	if !m.replayed && index >= m.replayUntil {
		m.replayed = true
		m.events.raftChanged(func(s *raftState) { s.recovering = false })
	}
}

// applyObserved applies a log entry and reports it to the observer o. The parameter results can be
// nil if no observer needs the results of the commands.
func (m *observedMachine) applyObserved(o *observe.Observer, at replica.Position, commands [][]byte, results []any) {
	entry := appliedEntry{commands: commands, results: results, compacted: m.state.CompactRevision(), expiring: m.expiringLeases(o, commands)}
	ev := observe.Apply{Kind: observe.Applied, Index: at.Index, Term: at.Term, Commands: len(commands), Replayed: at.Index <= m.replayUntil}
	if len(entry.expiring) > 0 {
		entry.keys = m.state.Status().Keys
	}
	start := time.Now()
	m.Machine.Apply(at, commands, results)
	ev.Duration = time.Since(start)
	if !ev.Replayed && results != nil {
		m.reportDetails(o, &ev, entry)
		m.reportExpired(entry)
	}
	if o.Apply == nil {
		return
	}
	for i, command := range commands {
		ev.Bytes += int64(len(command))
		if name := machine.KindName(command); i == 0 {
			ev.Operation = name
		} else if ev.Operation != name {
			ev.Operation = "batch"
		}
	}
	o.Apply(ev)
}

// expiringLeases returns the existing leases that the given commands will try to delete as expired.
func (m *observedMachine) expiringLeases(o *observe.Observer, commands [][]byte) (leases map[kv.LeaseID]kv.LeaseResult) {
	if o.Lease == nil {
		return nil
	}
	for _, command := range commands {
		d, _ := machine.DetailsOf(command)
		if len(d.ExpiredLeases) == 0 {
			continue
		}
		if leases == nil {
			leases = map[kv.LeaseID]kv.LeaseResult{}
		}
		view := m.state.View()
		for _, id := range d.ExpiredLeases {
			if l, err := view.TimeToLive(id, false); err == nil {
				leases[id] = l
			}
		}
		view.Close()
	}
	return leases
}

// appliedEntry contains the commands and results of an applied log entry. Its other fields
// describe the state before the entry was applied.
type appliedEntry struct {
	commands  [][]byte
	results   []any
	compacted kv.Revision                   // the compact revision
	keys      int64                         // the number of keys; set only if leases are expiring
	expiring  map[kv.LeaseID]kv.LeaseResult // leases that existed and that the entry may have expired
}

func (m *observedMachine) reportDetails(o *observe.Observer, ev *observe.Apply, e appliedEntry) {
	for i, command := range e.commands {
		d, ok := machine.DetailsOf(command)
		if _, failed := e.results[i].(error); !ok || failed {
			continue
		}
		if o.Lease != nil {
			m.reportLeases(o, &d, e.expiring)
		}
		if d.ExpiredKeys > 0 && o.Expiry != nil {
			expiry := observe.Expiry{Keys: d.ExpiredKeys, Duration: ev.Duration}
			if h, ok := e.results[i].(*kv.Header); ok {
				expiry.Revision = int64(h.Revision)
			}
			o.Expiry(expiry)
		}
		if d.CompactRevision > 0 && o.Compaction != nil {
			o.Compaction(observe.Compaction{Revision: int64(d.CompactRevision), Revisions: int64(d.CompactRevision - e.compacted)})
			e.compacted = d.CompactRevision
		}
		m.reportMembers(o, ev.Index, d.Members)
	}
}

func (m *observedMachine) reportLeases(o *observe.Observer, d *machine.CommandDetails, expiring map[kv.LeaseID]kv.LeaseResult) {
	active := int(m.state.LeaseStats().Live)
	report := func(kind observe.LeaseKind, id kv.LeaseID) {
		o.Lease(observe.Lease{Kind: kind, ID: int64(id), TTL: d.TTL, Active: active})
	}
	for _, id := range d.Granted {
		report(observe.LeaseGranted, id)
	}
	for _, id := range d.Renewed {
		if m.state.HasLease(id) {
			report(observe.LeaseRenewed, id)
		}
	}
	for _, id := range d.Revoked {
		report(observe.LeaseRevoked, id)
	}
	for _, id := range d.ExpiredLeases {
		// A command to expire a lease has no effect if the lease was renewed in time. So report the
		// expiry only if the lease is really gone.
		if _, existed := expiring[id]; existed && !m.state.HasLease(id) {
			report(observe.LeaseExpired, id)
		}
	}
}
