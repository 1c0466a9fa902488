package membership

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// unfitExpiry is how long the autopilot waits before it tries again to promote a learner that
// lacked disk space or memory. The unit is the election timeout.
const unfitExpiry = 10

// unfitLearners contains the learners that this member has refused to promote to voters, each with
// the reason.
type unfitLearners struct {
	mu      sync.Mutex
	reasons map[kv.MemberID]unfitReason
}

type unfitReason struct {
	text  string
	until time.Time
}

func (u *unfitLearners) add(id kv.MemberID, r unfitReason) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.reasons == nil {
		u.reasons = map[kv.MemberID]unfitReason{}
	}
	u.reasons[id] = r
}

// reason returns why a learner cannot be promoted, or "".
func (u *unfitLearners) reason(id kv.MemberID) string {
	u.mu.Lock()
	defer u.mu.Unlock()
	maps.DeleteFunc(u.reasons, func(_ kv.MemberID, r unfitReason) bool { return time.Now().After(r.until) })
	return u.reasons[id].text
}

// statusAttempts is how many times the status of a connected learner is requested. One attempt is
// not sufficient, because a learner that is low on memory responds slowly.
const statusAttempts = 5

// learnerStatus requests the status of the learner m. It returns nil if the learner does not
// respond.
func (ms *Membership) learnerStatus(ctx context.Context, m kv.Member) *kv.MemberReport {
	connected := func(p transport.PeerStatus) bool { return kv.MemberID(p.ID) == m.ID && p.Connected }
	for attempt := 1; ; attempt++ {
		s := ms.host.Reports.ReportOf(ctx, m)
		if s != nil || attempt == statusAttempts {
			return s
		}
		if ms.host.Transport == nil || !slices.ContainsFunc(ms.host.Transport.Peers(), connected) {
			return nil
		}
	}
}

// checkPromotions returns an error if changes promote a learner that reports a full disk or memory.
// As a voter, it could stop the writes of the cluster.
func (ms *Membership) checkPromotions(ctx context.Context, changes []machine.MemberChange, urgent bool) error {
	if ms.host.OperatorManaged {
		return nil
	}
	// A slow learner must not use up the time of the change, or that of voters that are stopping.
	limit := peercall.Timeout(ms.host.ElectionTimeout)
	if urgent {
		limit = peercall.Unit(ms.host.ElectionTimeout) / 2
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for _, m := range ms.host.Machine.Members() {
		promoted := func(c machine.MemberChange) bool { return c.Op == machine.PromoteMember && c.Member.ID == m.ID }
		if !m.Learner || !slices.ContainsFunc(changes, promoted) {
			continue
		}
		reason := ""
		switch s := ms.learnerStatus(ctx, m); {
		case s == nil: // the replica refuses a learner that is not in contact
		case s.DiskFull:
			reason = "its disk is full"
		case s.MemoryFull:
			reason = "it has reached its memory limit"
		}
		if reason != "" {
			ms.unfit.add(m.ID, unfitReason{text: reason, until: time.Now().Add(unfitExpiry * ms.host.ElectionTimeout)})
			return kv.Errorf(kv.FailedPrecondition, "learner %s cannot become a voter, because %s: %w", m.Name, reason, kv.ErrLearnerNotReady)
		}
	}
	return nil
}
