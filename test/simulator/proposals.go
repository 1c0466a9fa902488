package simulator

import (
	"errors"

	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/kv"
)

// callback receives the result of a command or a read.
type callback func(res any, err error)

// proposals contains the proposals of one member that have no result yet.
type proposals struct {
	seq       uint64
	group     *core.Group // commands that wait until the core accepts a group
	callbacks []callback  // of the commands in group
	pending   map[uint64][]callback
	failed    map[uint64]error // groups that the core has rejected
	proposed  map[uint64]core.Group
	local     []localProposal

	// Membership changes in progress.
	lastConfChange uint64
	confChanges    map[uint64]callback
	autopilotBusy  bool // a change by the autopilot is in progress
}

// localProposal is a leader's own proposal, which is valid only in the current term.
type localProposal struct {
	group *core.Group
	done  callback
}

// propose proposes a command on this member, and passes the result to the callback.
func (m *member) propose(cmd *command, answer callback) {
	generation := m.generation
	cmd.proposed++
	done := func(res any, err error) {
		if isNotExecuted(err) {
			// The member claims that this attempt had no effect, so do not count it. A command must
			// not be applied more often than it was proposed.
			cmd.proposed--
			if cmd.applied > cmd.proposed {
				violate("%s reported that a command was not executed (%v), but it was applied: %s", m, err, describeCommand(cmd))
			}
		}
		answer(res, err)
	}
	m.sim.loop.after(m.sim.network.settings.minLatency, func() {
		m.deliver(generation, func() {
			calls := &m.process.proposals
			if m.state.Leaderless {
				done(nil, clientError(core.ErrNoLeader))
				return
			}
			if calls.group == nil {
				calls.group = &core.Group{}
			}
			calls.group.Add(cmd.encoded)
			calls.callbacks = append(calls.callbacks, done)
			m.process.scheduleOutput()
		})
	})
}

// proposeLocal proposes a command that is valid only if this member is the leader in the given
// term.
func (p *process) proposeLocal(term uint64, cmd *command) {
	g := &core.Group{RequiredTerm: term}
	g.Add(cmd.encoded)
	cmd.proposed++
	p.proposals.local = append(p.proposals.local, localProposal{g, func(any, error) {}})
	p.scheduleOutput()
}

// leadership returns the leader's current term and time, for expiring leases and keys. It returns
// false if this member must not expire anything now.
func (p *process) leadership() (term kv.Term, now kv.Time, ok bool) {
	s := &p.member.state
	// A new leader must wait one election timeout before it expires leases and keys.
	if s.LeaderSince == 0 || s.DiskStalled || p.member.clock()-s.LeaderSince < int64(p.member.sim.settings.election) {
		return 0, 0, false
	}
	return kv.Term(s.Term), kv.Time(s.ClusterTime(p.member.clock())), true
}

// scheduleOutput schedules a call of processOutput.
func (p *process) scheduleOutput() {
	if !p.outputScheduled {
		p.outputScheduled = true
		p.after(0, p.processOutput)
	}
}

// proposeWaiting passes the waiting proposals to the member's core.Core, unless that is
// overloaded.
func (p *process) proposeWaiting() {
	calls := &p.proposals
	for _, l := range calls.local {
		p.proposeGroup(l.group, []callback{l.done})
	}
	calls.local = nil
	if p.member.state.Leaderless {
		callbacks := calls.callbacks
		calls.group, calls.callbacks = nil, nil
		for _, done := range callbacks {
			done(nil, clientError(core.ErrNoLeader))
		}
	}
	if calls.group != nil && calls.group.Count > 0 && p.core.ReadyForGroup(calls.group.Count, int64(len(calls.group.Data))) {
		p.proposeGroup(calls.group, calls.callbacks)
		calls.group, calls.callbacks = nil, nil
	}
}

func (p *process) proposeGroup(g *core.Group, callbacks []callback) {
	calls := &p.proposals
	calls.seq++
	g.Seq = calls.seq
	if calls.pending == nil {
		calls.pending, calls.failed, calls.proposed = map[uint64][]callback{}, map[uint64]error{}, map[uint64]core.Group{}
	}
	calls.pending[g.Seq] = callbacks
	if p.member.sim.bug().replica.retryUnknown {
		calls.proposed[g.Seq] = *g
	}
	p.step(core.Input{Kind: core.InputPropose, Group: g})
}

// resolve passes the results of an applied log entry to the callbacks of its proposals.
func (p *process) resolve(r core.Result) {
	calls := &p.proposals
	if r.Change {
		if done := calls.confChanges[r.Seq]; done != nil {
			delete(calls.confChanges, r.Seq)
			done(splitError(r.Values[0]))
		}
		return
	}
	callbacks := calls.pending[r.Seq]
	if err := calls.failed[r.Seq]; errors.Is(err, core.ErrOutcomeUnknown) {
		return // the core reported an unknown outcome because of an installed snapshot
	} else if err != nil {
		violate("%s: group %d was applied after an error was returned to its clients: %v", p.member, r.Seq, err)
	}
	if callbacks == nil {
		violate("%s: group %d has two results", p.member, r.Seq)
	}
	delete(calls.pending, r.Seq)
	if len(callbacks) != len(r.Values) {
		violate("%s: %d results for %d commands", p.member, len(r.Values), len(callbacks))
	}
	for i, done := range callbacks {
		done(splitError(r.Values[i]))
	}
}

// splitError returns v as an error if it is one.
func splitError(v any) (any, error) {
	if err, ok := v.(error); ok {
		return nil, err
	}
	return v, nil
}

// handleResponse handles responses of the replica core: rejected proposals and read indexes.
func (p *process) handleResponse(a core.Response) {
	switch a.Kind {
	case core.ResponseGroup:
		callbacks := p.proposals.pending[a.ID]
		delete(p.proposals.pending, a.ID)
		p.proposals.failed[a.ID] = a.Err
		if p.member.sim.bug().replica.retryUnknown && errors.Is(a.Err, core.ErrOutcomeUnknown) {
			p.proposeGroup(&core.Group{Count: p.proposals.proposed[a.ID].Count, Data: p.proposals.proposed[a.ID].Data}, callbacks)
			return
		}
		for _, done := range callbacks {
			done(nil, clientError(a.Err))
		}
	case core.ResponseRead:
		p.handleReadIndex(a)
	case core.ResponseConfChange:
		if done := p.proposals.confChanges[a.ID]; done != nil {
			delete(p.proposals.confChanges, a.ID)
			done(nil, clientError(a.Err))
		}
	}
}

// clientError converts an error of the replica to the error that a client receives:
// kv.ErrLeaderChanged if the outcome is unknown, otherwise an error of the type notExecuted.
func clientError(err error) error {
	if errors.Is(err, core.ErrOutcomeUnknown) {
		return kv.ErrLeaderChanged
	}
	return notExecuted{err}
}

// notExecuted is an error that guarantees that the command was not executed.
type notExecuted struct{ error }

func isNotExecuted(err error) bool {
	_, ok := err.(notExecuted)
	return ok
}

// failAll returns an error to all clients that still wait for a proposal, because the member's
// process has ended.
func (calls *proposals) failAll() {
	var all []callback
	all = append(all, calls.callbacks...)
	for seq := uint64(1); seq <= calls.seq; seq++ {
		all = append(all, calls.pending[seq]...)
	}
	*calls = proposals{}
	for _, done := range all {
		done(nil, kv.ErrLeaderChanged)
	}
}

// proposeExpiry periodically proposes the expiry of leases, keys and access tokens while this
// member is the leader.
func (p *process) proposeExpiry() {
	s := p.member.sim
	p.after(s.settings.election/5, p.proposeExpiry)
	term, now, ok := p.leadership()
	if !ok || s.clientsStopped {
		return
	}
	leases, keys, _ := p.machine.Expired(now, 1+s.latencyRand.IntN(8))
	if len(leases)+len(keys) == 0 && now < p.machine.AuthTables().NextExpiry() {
		return
	}
	if s.bug().replica.revokeWithoutTerm {
		for _, l := range leases {
			p.member.propose(s.registerCommand(&command{revoke: l.ID, expiryBug: true}), func(any, error) {})
		}
		return
	}
	cmd := s.registerCommand(&command{expire: &expiry{term: term, leases: leases, keys: keys}})
	p.proposeLocal(uint64(term), cmd)
}
