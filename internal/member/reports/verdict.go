package reports

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/sys/redact"
	"github.com/concord-kv/concord/kv"
)

// verdict is the leader's assessment of the other members. It contains the parts of [replica.Peers]
// that the status and the metrics show.
type verdict struct {
	Tolerance int                           `json:"tolerance"`
	Members   map[kv.MemberID]memberVerdict `json:"members"`
}

type memberVerdict struct {
	Fault    string        `json:"fault,omitempty"`
	Unlinked []kv.MemberID `json:"unlinked,omitempty"`
	lag      uint64
}

func (v *verdict) works(id kv.MemberID) bool {
	m, known := v.Members[id]
	return known && m.Fault == ""
}

// verdict returns the leader's assessment of the health of each member. It returns nil unless this
// member is the leader.
func (rep *Reporter) verdict() *verdict {
	s := rep.host.Replica.Status()
	if s.Role != replica.Leader {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), peercall.Unit(rep.host.ElectionTimeout)/2)
	defer cancel()
	peers, err := rep.host.Replica.Peers(ctx)
	leadershipConfirmed := err == nil && peers.Term != 0
	worksAlone := len(s.Voters) <= 1 && !s.DiskStalled // the only voter needs no acknowledgements
	if !leadershipConfirmed && !worksAlone {
		return nil
	}
	v := &verdict{Tolerance: peers.Tolerance, Members: map[kv.MemberID]memberVerdict{rep.host.ID: {Fault: peers.Self.Fault.String()}}}
	for _, p := range peers.List {
		m := memberVerdict{Fault: p.Fault.String(), lag: p.Lag}
		for _, id := range p.Unlinked {
			m.Unlinked = append(m.Unlinked, kv.MemberID(id))
		}
		v.Members[kv.MemberID(p.ID)] = m
	}
	return v
}

// AllWork reports whether this member is the leader and the cluster is healthy: no member has a
// fault or lacks a connection to another member, and no alarm is raised.
func (rep *Reporter) AllWork() bool {
	v := rep.verdict()
	if v == nil || len(rep.host.Machine.Alarms()) > 0 {
		return false
	}
	hasProblem := func(m memberVerdict) bool { return m.Fault != "" || len(m.Unlinked) > 0 }
	return !slices.ContainsFunc(slices.Collect(maps.Values(v.Members)), hasProblem)
}

// hearsLeader reports whether another member is the leader and this member has a network connection
// to it.
func (rep *Reporter) hearsLeader() bool {
	leader := rep.host.Replica.Status().Leader
	return rep.host.Transport != nil &&
		slices.ContainsFunc(rep.host.Transport.Peers(), func(p transport.PeerStatus) bool { return p.ID == leader && p.Connected })
}

type failure struct {
	cause string
	at    time.Time
}

// RecordFailure records that the member with the given ID has stopped because of an error. cause is
// the text of that error.
func (rep *Reporter) RecordFailure(id kv.MemberID, cause string) {
	for earlier := range rep.failures.Range {
		if rep.host.Machine.Removed(earlier.(kv.MemberID)) {
			rep.failures.Delete(earlier)
		}
	}
	rep.failures.Store(id, failure{cause: shortLine(cause), at: time.Now()})
}

func shortLine(text string) string {
	return fmt.Sprintf("%.500s", strings.Join(strings.Fields(redact.Keys(text)), " "))
}

// FailedJoin is the failed start of a process that is not in the member list.
type FailedJoin struct {
	Name, Cause string
	At          time.Time
}

// RecordFailedJoin replaces the result of [Reporter.LastFailedJoin].
func (rep *Reporter) RecordFailedJoin(name, cause string) {
	rep.failedJoin.Store(&FailedJoin{Name: shortLine(name), Cause: shortLine(cause), At: time.Now()})
}

// LastFailedJoin returns nil if no such process has reported a failure.
func (rep *Reporter) LastFailedJoin() *FailedJoin { return rep.failedJoin.Load() }

// HasFailed reports whether another member has reported a failure, and has been silent since then.
func (rep *Reporter) HasFailed(id kv.MemberID) bool { return rep.knownFailures()[id] != "" }

// knownFailures returns the fatal error of each other member that has stopped with one. Members
// that have restarted since the error are omitted.
func (rep *Reporter) knownFailures() map[kv.MemberID]string {
	if rep.host.Transport == nil {
		return nil
	}
	causes := map[kv.MemberID]string{}
	for _, p := range rep.host.Transport.Peers() {
		stored, _ := rep.failures.Load(kv.MemberID(p.ID))
		if f, ok := stored.(failure); ok && time.Since(f.at)-p.Silent < peercall.Timeout(rep.host.ElectionTimeout) {
			causes[kv.MemberID(p.ID)] = f.cause
		}
	}
	return causes
}

type emptyStart struct {
	name string
	at   time.Time
}

// RecordEmptyStart records that a process with an empty data directory has asked to join under the
// name and the address of the existing member m. This suggests that m has lost its data.
func (rep *Reporter) RecordEmptyStart(m kv.Member) {
	rep.emptyStarts.Store(m.ID, emptyStart{name: m.Name, at: time.Now()})
}

// EmptyStartMemory is how far [Reporter.EmptyStarts] can look back. The cluster is healthy again
// within seconds, so nothing else reveals a volume that was not mounted.
const EmptyStartMemory = time.Hour

// EmptyStarts returns the names of the members that have recently asked to join again with an empty
// data directory. It looks back for the duration d; see [Reporter.RecordEmptyStart].
func (rep *Reporter) EmptyStarts(d time.Duration) (names []string) {
	for id, stored := range rep.emptyStarts.Range {
		if start := stored.(emptyStart); time.Since(start.at) < d {
			names = append(names, start.name)
		} else if time.Since(start.at) >= EmptyStartMemory && rep.host.Machine.Removed(id.(kv.MemberID)) {
			rep.emptyStarts.Delete(id)
		}
	}
	return names
}

// withoutData returns the members that seem to have lost their data. For each of them, a process
// with an empty data directory has asked to join under the member's name and address, and the
// member has sent no message since then.
func (rep *Reporter) withoutData() (ids []kv.MemberID) {
	if rep.host.Transport == nil {
		return nil
	}
	for _, p := range rep.host.Transport.Peers() {
		stored, _ := rep.emptyStarts.Load(kv.MemberID(p.ID))
		if start, ok := stored.(emptyStart); ok && time.Since(start.at) <= p.Silent {
			ids = append(ids, kv.MemberID(p.ID))
		}
	}
	return ids
}
