package simulator

import (
	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/kv"
)

// readRequests contains the linearizable reads in progress on one member.
type readRequests struct {
	lastID    uint64
	requested [][]func(error) // by request for a read index, oldest first
	waiting   []func(error)
	applying  []confirmedReads
}

// confirmedReads contains reads that must wait until the log entry at index is applied.
type confirmedReads struct {
	index uint64
	reads []func(error)
}

// read executes a range request at its read level.
func (m *member) read(request *kv.Range, done callback) {
	generation := m.generation
	m.sim.loop.after(m.sim.network.settings.minLatency, func() {
		m.deliver(generation, func() {
			p := m.process
			serve := func(err error) {
				if err != nil {
					done(nil, err)
					return
				}
				v := p.machine.View()
				defer v.Close()
				res, err := v.Range(request)
				done(&res, err)
			}
			switch {
			case m.sim.bug().replica.skipReadIndex || request.Level == kv.Eventual || request.Level == kv.Leader && p.holdsReadLease():
				serve(nil)
			default:
				p.readIndex(serve)
			}
		})
	})
}

func (p *process) readIndex(serve func(error)) {
	if s := &p.member.state; s.OnlyVoter {
		p.reads.applying = append(p.reads.applying, confirmedReads{s.Commit, []func(error){serve}})
		p.serveReads()
		return
	}
	p.reads.waiting = append(p.reads.waiting, serve)
	p.requestReadIndex()
}

func (p *process) requestReadIndex() {
	reads := &p.reads
	count := len(reads.waiting)
	if count < p.core.MinReads() {
		return
	}
	reads.requested = append(reads.requested, reads.waiting)
	reads.waiting = nil
	reads.lastID++
	p.step(core.Input{Kind: core.InputRead, ID: reads.lastID, Count: count})
}

func (p *process) handleReadIndex(a core.Response) {
	reads := &p.reads
	oldest := reads.lastID + 1 - uint64(len(reads.requested))
	if a.ID != oldest {
		violate("%s: response to read index request %d, but the oldest request is %d", p.member, a.ID, oldest)
	}
	waiting := reads.requested[0]
	reads.requested = reads.requested[1:]
	if a.Err != nil {
		for _, serve := range waiting {
			serve(clientError(a.Err))
		}
	} else {
		reads.applying = append(reads.applying, confirmedReads{a.Index, waiting})
		p.serveReads()
	}
	p.requestReadIndex()
}

// serveReads executes the reads whose read index has been applied.
func (p *process) serveReads() {
	reads := &p.reads
	for len(reads.applying) > 0 && (reads.applying[0].index <= p.applyLoop.applied || p.member.sim.bug().replica.readBeforeApply) {
		first := reads.applying[0]
		reads.applying = reads.applying[1:]
		for _, serve := range first.reads {
			serve(nil)
		}
	}
}

// holdsReadLease reports whether this member may serve leader reads now.
func (p *process) holdsReadLease() bool {
	s := &p.member.state
	if p.member.sim.bug().replica.ignoreLeaseTime {
		return s.Role == core.Leader && s.TermCommitted
	}
	return s.LeaseUntil != 0 && p.applyLoop.applied >= s.Commit && p.member.clock() < s.LeaseUntil
}
