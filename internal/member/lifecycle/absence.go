package lifecycle

import (
	"math"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
)

// absence measures how long this member has been without a leader. A removed member uses this to
// judge whether it was removed for being offline, and so should rejoin.
type absence struct {
	host *RemovalHost

	lastContact time.Time // zero until the first contact after the start
	// gap is the length of the longest recent period without contact with a leader, and gapEnd is
	// the time at which that period ended. The period is forgotten some time after its end; see
	// [gapMemory].
	gap    time.Duration
	gapEnd time.Time
}

// gapMemory is how long a member remembers that it was cut off from the leader, in election
// timeouts. The outage may explain a removal from the cluster that the member learns of only after
// reconnecting.
const gapMemory = 10

// inContact reports whether messages pass in both directions between this member and a leader.
func (a *absence) inContact() bool {
	s := a.host.Replica.Status()
	// A failing member counts as having no contact with the leader, as it does for the autopilot.
	// Skip this check before the first contact, because s.Failing is always true at startup.
	if s.Failing && !a.lastContact.IsZero() {
		return false
	}
	if s.Leader == uint64(a.host.ID) {
		return true
	}
	return slices.ContainsFunc(a.host.Transport.Peers(), func(p transport.PeerStatus) bool { return p.ID == s.Leader && p.Connected })
}

// observe records whether the member is in contact with a leader at the time now.
func (a *absence) observe(now time.Time, inContact bool) {
	if !inContact {
		return
	}
	gap := a.length(now)
	switch {
	case !a.lastContact.IsZero() && gap > a.gap:
		a.gap = gap
		a.gapEnd = now
	case now.Sub(a.gapEnd) > gapMemory*a.host.ElectionTimeout:
		a.gap = 0
	}
	a.lastContact = now
}

// length returns how long this member has been without a leader. Shortly after the contact is
// restored, it still returns the length of the interruption.
func (a *absence) length(now time.Time) time.Duration {
	if a.lastContact.IsZero() {
		return math.MaxInt64 // the member was stopped for an unknown time
	}
	// Also measure with the wall clock, because the monotonic clock stops while the machine is
	// suspended.
	return max(a.gap, now.Sub(a.lastContact), now.Round(0).Sub(a.lastContact.Round(0)))
}
