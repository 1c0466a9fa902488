package simulator

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/storage/raftlog"
)

// timedCrashes contains the probabilities of a crash directly after certain events. After each of
// these events, the disk of the member is in an intermediate state for only a few milliseconds,
// which a crash at a random time would rarely hit.
type timedCrashes struct {
	storedChange     float64 // a member has stored a configuration change
	appliedChange    float64 // a member has applied a configuration change
	receivedSnapshot float64 // a member has stored a snapshot of the leader, and has not reset its log yet
}

func (set *runSettings) drawTimedCrashes(o *Options) {
	if o.Bug != nil || o.Shape || len(o.Faults) > 0 {
		return
	}
	r := newRandom(o.Seed, "timed crashes")
	set.crashes = timedCrashes{
		storedChange:     pick(r, 0, 0.1, 0.3),
		appliedChange:    pick(r, 0, 0.1, 0.3),
		receivedSnapshot: pick(r, 0, 0.2, 0.5),
	}
}

// mayCrashSoon schedules, with the given probability, a crash of the process within the next
// heartbeat interval.
func (p *process) mayCrashSoon(probability float64) {
	m, s := p.member, p.member.sim
	if s.faultsEnded || !s.faultRand.chance(probability) {
		return
	}
	p.after(s.faultRand.logUniform(time.Microsecond, s.settings.election/10), func() {
		if s.faultsEnded {
			return
		}
		s.stats.timedCrashes++
		m.crash(pick(s.faultRand, crashKill, crashPowerLoss))
		s.restartLater(m)
	})
}

// compactAfterElection makes the next leader take a snapshot and compact its log. The aim is to
// send the old leader a snapshot that conflicts with its uncommitted entries.
func (s *simulation) compactAfterElection(term uint64, deadline int64) {
	leader := s.leader()
	if leader == nil || leader.paused || leader.state.Term <= term || leader.state.LeaderSince == 0 {
		if s.loop.now < deadline {
			s.loop.after(s.settings.election/200, func() { s.compactAfterElection(term, deadline) })
		}
		return
	}
	p, applied := leader.process, leader.state.Applied
	p.step(core.Input{Kind: core.InputTakeSnapshot})
	p.await(3, func() bool { return p.snapshots.List()[0].Index >= applied }, p.freeDiskSpace)
}

func containsConfChange(w core.Write) bool {
	return slices.ContainsFunc(w.Batch.Entries, func(e raftlog.Entry) bool { return raftpb.EntryType(e.Type) != raftpb.EntryNormal })
}
