package member

import (
	"context"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/sys/wakeup"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

var (
	_ kv.StatsReporter   = (*Node)(nil)
	_ kv.MemoryReporter  = (*Node)(nil)
	_ kv.ServerStatsSink = (*Node)(nil)
)

// Subscribe returns the events with these names, or all events if there are no names, until ctx ends.
func (n *Node) Subscribe(ctx context.Context, names ...string) (*observe.Subscription, error) {
	s, err := n.events.Hub.Subscribe(names...)
	if err != nil {
		return nil, kv.Errorf(kv.InvalidArgument, "%w; observe.Names lists the valid event names", err)
	}
	context.AfterFunc(ctx, s.Close)
	return s, nil
}

// Listen adds the observer o. The returned function removes it. If the argument count is not nil,
// it is called instead of o.API. The function count must not panic. The field Start is not set in
// the events that it receives.
func (n *Node) Listen(o observe.Observer, count func(observe.API)) (stop func()) {
	return n.events.Listen(o, count)
}

// TellLimit reports to observers that a limit of the server was reached, or is no longer reached.
func (n *Node) TellLimit(l observe.Limit) { n.events.Limit(l) }

func (n *Node) TellServed(source func() kv.ServerStats) { n.serverStats.Store(&source) }

// loadServerStats returns the statistics of the API server that uses this member, if there is one.
func (n *Node) loadServerStats() kv.ServerStats {
	if source := n.serverStats.Load(); source != nil {
		return (*source)()
	}
	return kv.ServerStats{}
}

// idleSampleInterval is the time between two samples while no log entries are applied.
const idleSampleInterval = time.Second

func (n *Node) sampleStats(ctx context.Context) error {
	for {
		applied := n.counters.Activity.Next()
		s := n.replica.Status()
		n.history.Record(time.Now(), kv.Index(s.Commit), s.Leader != 0, &n.counters.LogWrites)
		select {
		case <-ctx.Done():
			return nil
		case <-wakeup.After(idleSampleInterval):
			continue
		case <-applied:
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(stats.SampleInterval):
		}
	}
}

func (n *Node) Figures() kv.Stats {
	c, s := n.counters, n.replica.Status()
	waiting, waitingBytes := n.replica.Pending()
	access := n.machine.AuthTables()
	out := kv.Stats{
		LeaderChanges: c.LeaderChanges.Load(), BadMessages: c.InvalidMessages.Load(),
		UpTime: n.history.Uptime(time.Now()), Name: n.cfg.Name, Resident: stats.ResidentMemory(),
		Proposals: kv.ProposalStats{Waiting: int64(waiting), WaitingBytes: waitingBytes},
		Log: kv.LogStats{
			Entries: c.LogEntries.Load(), Writes: c.LogWrites.Load(), Size: n.wal.Size(),
			First: kv.Index(s.FirstIndex), Last: kv.Index(s.LastIndex),
			Full: n.wal.DiskFull(), Stalled: s.DiskStalled, DiskFree: stats.DiskFree(n.cfg.Dir),
		},
		Apply:     kv.ApplyStats{Entries: c.AppliedEntries.Load(), Batches: c.Applies.Load(), Slow: c.SlowApplies.Load()},
		Snapshots: kv.SnapshotStats{Taken: c.Snapshots.Load(), Errors: c.SnapshotErrors.Load(), Bytes: c.SnapshotBytes.Load()},
		State:     n.machine.StateStats(),
		Leases:    n.machine.LeaseStats(),
		Watches:   n.watches.Stats(),
		Access: kv.AuthStats{
			Enabled: access.Enabled(), Users: int64(len(access.Users())), Roles: int64(len(access.Roles())), Checking: n.passwords.Pending(),
		},
		Peers:   n.peerStats(),
		Alarms:  n.Alarms(),
		Journal: n.journal.Stats(),
	}
	out.Quotas, out.SchemaRejections, out.SchemaWarnings = n.machine.Quotas(), n.rules.Rejections.Load(), n.rules.Warnings.Load()
	out.Memory = n.MemoryUsage()
	out.Backups = n.Backups.Stats()
	out.Members = n.membershipStats(&s, out.Peers)
	return out
}

func (n *Node) MemoryUsage() (m kv.MemoryStats) {
	m.Limit, m.Used, m.Full = n.memory.Usage()
	return m
}

func (n *Node) membershipStats(s *replica.Status, peers []kv.PeerStats) kv.MembershipStats {
	connected := map[uint64]bool{uint64(n.id): true}
	for _, p := range peers {
		connected[uint64(p.Member)] = p.Connected
	}
	out := kv.MembershipStats{Voters: int64(len(s.Voters)), Learners: int64(len(s.Learners))}
	for _, id := range s.Voters {
		if connected[id] {
			out.Reached++
		}
	}
	members := n.machine.Members()
	for _, z := range kv.ZonesOf(members, func(i int) bool { return connected[uint64(members[i].ID)] }) {
		if z.Voters+z.Spares > 0 {
			out.Zones++
		}
		if z.Critical {
			out.CriticalZones++
		}
	}
	votes := slices.DeleteFunc(acknowledging(n), func(id kv.MemberID) bool { return !slices.Contains(s.Voters, uint64(id)) })
	out.Tolerance = int64(max(-1, len(votes)-len(s.Voters)/2-1))
	if d := n.discovery; d != nil {
		out.Known, out.Strangers, out.Problems = int64(len(d.Processes())), int64(len(d.Foreign())), int64(len(d.Problems()))
	}
	return out
}

func (n *Node) peerStats() (out []kv.PeerStats) {
	if n.transport == nil {
		return nil
	}
	names := map[kv.MemberID]string{}
	for _, m := range n.machine.Members() {
		names[m.ID] = m.Name
	}
	var lags map[uint64]uint64
	if len(names) > 1 {
		lags = n.peerLags()
	}
	isPeer := map[uint64]bool{}
	for _, p := range n.transport.Peers() {
		isPeer[p.ID] = true
		s := kv.PeerStats{
			Member: kv.MemberID(p.ID), Name: names[kv.MemberID(p.ID)], Connected: p.Connected, RoundTrips: n.counters.RoundTrips.Load(p.ID),
			Sent: p.Sent, Received: p.Received, Dropped: p.Dropped, Urgent: p.DroppedControl, Silent: p.Silent, Lag: -1,
		}
		for _, bytes := range p.Queued {
			s.Queued += bytes
		}
		if lag, known := lags[p.ID]; known {
			s.Lag = int64(lag)
		}
		out = append(out, s)
	}
	n.counters.RoundTrips.Retain(func(peer uint64) bool { return isPeer[peer] })
	return out
}

// lagTimeout limits how long peerLags waits for a response from the replica.
const lagTimeout = 100 * time.Millisecond

// peerLags returns how many log entries each other member is missing. It returns nil on a follower.
func (n *Node) peerLags() map[uint64]uint64 {
	if n.replica.Status().Role != replica.Leader {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), lagTimeout)
	defer cancel()
	peers, err := n.replica.Peers(ctx)
	if err != nil {
		return nil
	}
	lags := map[uint64]uint64{}
	for _, p := range peers.List {
		lags[p.ID] = p.Lag
	}
	return lags
}

// reportInterval is how often dropped messages are reported to observers.
const reportInterval = time.Second

// reportStatus regularly tells observers the member's status and how many messages were dropped.
func (n *Node) reportStatus(ctx context.Context) error {
	lastStatus := time.Now()
	dropped := map[uint64]uint64{} // by peer, as of the last report
	for {
		o := n.events.Hub.Load()
		if n.transport != nil && o.Transport != nil {
			n.reportDropped(o, dropped)
		}
		// The margin prevents a status from being one interval late if the timer ends slightly early.
		if now := time.Now(); o.Status != nil && now.Sub(lastStatus) >= observe.StatusInterval-reportInterval/2 {
			lastStatus = now
			o.Status(n.statusEvent())
		}
		select {
		case <-ctx.Done():
			return nil
		case <-wakeup.After(reportInterval):
		}
	}
}

func (n *Node) reportDropped(o *observe.Observer, last map[uint64]uint64) {
	for _, p := range n.transport.Peers() {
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

func (n *Node) statusEvent() observe.Status {
	s := n.Status()
	return observe.Status{
		Member: uint64(s.Member), Leader: uint64(s.Leader), Term: uint64(s.Term), Role: s.Role.String(),
		Members: len(n.machine.Members()), Commit: uint64(s.Committed), Applied: uint64(s.Applied),
		Revision: int64(s.Revision), Compacted: int64(s.CompactRevision), Keys: s.Keys, Bytes: s.MemoryBytes,
		Resident: stats.ResidentMemory(), DiskFree: stats.DiskFree(n.cfg.Dir),
		Leases: int(n.machine.LeaseStats().Live), Watches: int(n.machine.WatcherCount()),
	}
}
