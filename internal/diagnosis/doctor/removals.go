package doctor

import (
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/kv"
)

// removal describes a member that has disappeared from the member list.
type removal struct {
	name       string
	at         time.Time
	wasRunning bool
}

// removals observes the member list, because the state keeps only the IDs of removed members.
type removals struct {
	// Owned by [Doctor.Run].
	listed    []kv.Member
	connected map[kv.MemberID]time.Time // when each member was last connected

	// latest is nil unless the cluster has lacked members since a removal.
	latest atomic.Pointer[removal]
}

func (d *Doctor) noteRemovals() {
	if d.host.Transport == nil {
		return
	}
	r := &d.removals
	if r.connected == nil {
		r.connected = map[kv.MemberID]time.Time{}
	}
	for _, p := range d.host.Transport.Peers() {
		if p.Connected && p.Silent < interval {
			r.connected[kv.MemberID(p.ID)] = time.Now().Add(-p.Silent)
		}
	}
	members := d.host.Machine.Members()
	for _, old := range r.listed {
		if old.Name != "" && !slices.ContainsFunc(members, func(m kv.Member) bool { return m.ID == old.ID }) {
			d.addEvent("member removed", ", name: "+old.Name, false)
			r.latest.Store(&removal{name: old.Name, at: time.Now(), wasRunning: time.Since(r.connected[old.ID]) < 2*interval})
		}
	}
	r.listed = members
	maps.DeleteFunc(r.connected, func(_ kv.MemberID, at time.Time) bool { return time.Since(at) > 2*interval })
	if len(members) >= d.host.Machine.VoterTarget() {
		r.latest.Store(nil)
	}
}

// String names only a member that was running. The removal of an absent one has ended its problem.
func (r *removal) String() string {
	at := r.at.UTC().Format(time.DateTime) + " UTC"
	if r.wasRunning {
		return r.name + " was removed at " + at + " while it was running"
	}
	return "an absent member was removed at " + at
}
