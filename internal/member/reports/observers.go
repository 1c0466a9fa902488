package reports

import (
	"context"
	"iter"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/internal/sys/wakeup"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// Subscribe returns the events with these names, or all events if there are no names, until ctx
// ends.
func (rep *Reporter) Subscribe(ctx context.Context, names ...string) (*observe.Subscription, error) {
	if err := rep.host.Authorize(ctx, kv.ReadTelemetry); err != nil {
		return nil, err
	}
	s, err := rep.host.Events.Hub.Subscribe(names...)
	if err != nil {
		return nil, kv.Errorf(kv.InvalidArgument, "%w; observe.Names lists the valid event names", err)
	}
	context.AfterFunc(ctx, s.Close)
	return s, nil
}

// Listen adds the observer o, and returns a function that removes it.
//
// The optional callback "count" is a faster alternative to o.API. It receives the same events, but
// without their start time. It must not panic.
func (rep *Reporter) Listen(o observe.Observer, count func(observe.API)) (stop func()) {
	return rep.host.Events.Listen(o, count)
}

// TellLimit reports to observers that a limit of the server was reached, or is no longer reached.
func (rep *Reporter) TellLimit(l observe.Limit) { rep.host.Events.Limit(l) }

// reportInterval is how often observers are told how many messages to other members were dropped.
const reportInterval = time.Second

// ReportStatus regularly tells observers the member's status and how many messages were dropped.
func (rep *Reporter) ReportStatus(ctx context.Context) error {
	lastStatus := time.Now()
	dropped := map[uint64]uint64{} // by peer, as of the last report
	for {
		o := rep.host.Events.Hub.Load()
		if rep.host.Transport != nil && o.Transport != nil {
			rep.reportDropped(o, dropped)
		}
		// Allow a margin in this comparison. Otherwise a timer that fires slightly early would
		// delay the status report by a whole interval.
		if now := time.Now(); o.Status != nil && now.Sub(lastStatus) >= observe.StatusInterval-reportInterval/2 {
			lastStatus = now
			o.Status(rep.statusEvent())
		}
		select {
		case <-ctx.Done():
			return nil
		case <-wakeup.After(reportInterval):
		}
	}
}

func (rep *Reporter) reportDropped(o *observe.Observer, last map[uint64]uint64) {
	for _, p := range rep.host.Transport.Peers() {
		if p.Dropped > last[p.ID] {
			ev := observe.Transport{Kind: observe.Dropped, Peer: p.ID, RoundTrip: p.RoundTrip, Drops: p.Dropped - last[p.ID]}
			for _, bytes := range p.Queued {
				ev.Queued += bytes
			}
			o.Transport(ev)
		}
		last[p.ID] = p.Dropped
	}
}

func (rep *Reporter) statusEvent() observe.Status {
	s := rep.Status()
	return observe.Status{
		Member: uint64(s.Member), Leader: uint64(s.Leader), Term: uint64(s.Term), Role: s.Role.String(),
		Members: len(rep.host.Machine.Members()), Commit: uint64(s.Committed), Applied: uint64(s.Applied),
		Revision: int64(s.Revision), Compacted: int64(s.CompactRevision), Keys: s.Keys, Bytes: s.MemoryBytes,
		Resident: stats.ResidentMemory(), DiskFree: stats.DiskFree(rep.host.Dir),
		Leases: int(rep.host.Machine.LeaseStats().Live), Watches: int(rep.host.Machine.WatcherCount()),
	}
}

// Follow implements [kv.ClusterAdmin]. The sequence is empty if the caller has no permission to
// list the members.
func (rep *Reporter) Follow(ctx context.Context) iter.Seq[kv.MembershipView] {
	return func(yield func(kv.MembershipView) bool) {
		if rep.host.Authorize(ctx, kv.AnyUser) != nil {
			return
		}
		var last *kv.MembershipView
		for {
			// Get the notification channels before reading the status, so that no change is missed.
			raftChanged := rep.host.Replica.Changed()
			configChanged := rep.host.Machine.ConfigChanged()
			s := rep.Status()
			v := kv.MembershipView{Leader: s.Leader, Term: s.Term, Role: s.Role, Members: rep.host.Machine.Members()}
			if last == nil || !equalViews(last, &v) {
				if !yield(v) {
					return
				}
				last = &v
			}
			select {
			case <-ctx.Done():
				return
			case <-rep.host.Done:
				return
			case <-raftChanged:
			case <-configChanged:
			}
		}
	}
}

func equalViews(a, b *kv.MembershipView) bool {
	sameRaftState := a.Leader == b.Leader && a.Term == b.Term && a.Role == b.Role
	return sameRaftState && slices.EqualFunc(a.Members, b.Members, equalMembers)
}

// equalMembers reports whether two entries of the member list are equal, apart from their program
// version and feature level.
func equalMembers(a, b kv.Member) bool {
	sameIdentity := a.ID == b.ID && a.Name == b.Name && a.Zone == b.Zone
	sameVote := a.Learner == b.Learner && a.NeverVote == b.NeverVote && a.Demoted == b.Demoted
	sameAddrs := slices.Equal(a.PeerAddrs, b.PeerAddrs) && slices.Equal(a.ClientAddrs, b.ClientAddrs)
	return sameIdentity && sameVote && sameAddrs
}
