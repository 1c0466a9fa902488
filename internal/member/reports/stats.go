package reports

import (
	"context"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/sys/wakeup"
	"github.com/concord-kv/concord/kv"
)

var (
	_ kv.StatsReporter   = (*Reporter)(nil)
	_ kv.MemoryReporter  = (*Reporter)(nil)
	_ kv.ServerStatsSink = (*Reporter)(nil)
)

func (rep *Reporter) TellServed(source func() kv.ServerStats) { rep.serverStats.Store(&source) }

// ServerStats returns the statistics of the API server that uses this member, if there is one.
func (rep *Reporter) ServerStats() kv.ServerStats {
	if source := rep.serverStats.Load(); source != nil {
		return (*source)()
	}
	return kv.ServerStats{}
}

// idleSampleInterval is the time between two samples while no log entries are applied.
const idleSampleInterval = time.Second

// SampleStats records the commit index and the writes of the log until ctx ends.
func (rep *Reporter) SampleStats(ctx context.Context) error {
	for {
		applied := rep.host.Counters.Activity.Next()
		s := rep.host.Replica.Status()
		rep.history.Record(time.Now(), kv.Index(s.Commit), s.Leader != 0, &rep.host.Counters.LogWrites)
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

func (rep *Reporter) Figures() kv.Stats {
	c, s := rep.host.Counters, rep.host.Replica.Status()
	waiting, waitingBytes := rep.host.Replica.Pending()
	access := rep.host.Machine.AuthTables()
	out := kv.Stats{
		LeaderChanges: c.LeaderChanges.Load(), BadMessages: c.InvalidMessages.Load(),
		UpTime: rep.history.Uptime(time.Now()), Name: rep.host.Name, Resident: stats.ResidentMemory(),
		Proposals: kv.ProposalStats{Waiting: int64(waiting), WaitingBytes: waitingBytes},
		Log: kv.LogStats{
			Entries: c.LogEntries.Load(), Writes: c.LogWrites.Load(), Size: rep.host.WAL.Size(),
			First: kv.Index(s.FirstIndex), Last: kv.Index(s.LastIndex),
			Full: rep.host.WAL.DiskFull(), Stalled: s.DiskStalled, DiskFree: stats.DiskFree(rep.host.Dir),
		},
		Apply:     kv.ApplyStats{Entries: c.AppliedEntries.Load(), Batches: c.Applies.Load(), Slow: c.SlowApplies.Load()},
		Snapshots: kv.SnapshotStats{Taken: c.Snapshots.Load(), Errors: c.SnapshotErrors.Load(), Bytes: c.SnapshotBytes.Load()},
		State:     rep.host.Machine.StateStats(),
		Leases:    rep.host.Machine.LeaseStats(),
		Access: kv.AuthStats{
			Enabled: access.Enabled(), Users: int64(len(access.Users())), Roles: int64(len(access.Roles())),
		},
		Peers:  rep.peerStats(),
		Alarms: rep.host.Machine.Alarms(),
		Quotas: rep.host.Machine.Quotas(),
		Memory: rep.MemoryUsage(),
	}
	out.Members = rep.membershipStats(&s, out.Peers)
	rep.host.AddStats(&out)
	return out
}

func (rep *Reporter) MemoryUsage() (m kv.MemoryStats) {
	m.Limit, m.Used, m.Full = rep.host.Memory.Usage()
	return m
}

func (rep *Reporter) membershipStats(s *replica.Status, peers []kv.PeerStats) kv.MembershipStats {
	connected := map[uint64]bool{uint64(rep.host.ID): true}
	for _, p := range peers {
		connected[uint64(p.Member)] = p.Connected
	}
	out := kv.MembershipStats{Voters: int64(len(s.Voters)), Learners: int64(len(s.Learners))}
	for _, id := range s.Voters {
		if connected[id] {
			out.Reached++
		}
	}
	members := rep.host.Machine.Members()
	for _, z := range kv.ZonesOf(members, func(i int) bool { return connected[uint64(members[i].ID)] }) {
		if z.Voters+z.Spares > 0 {
			out.Zones++
		}
		if z.Critical {
			out.CriticalZones++
		}
	}
	votes := slices.DeleteFunc(rep.acknowledging(), func(id kv.MemberID) bool { return !slices.Contains(s.Voters, uint64(id)) })
	out.Tolerance = int64(max(-1, len(votes)-len(s.Voters)/2-1))
	return out
}

func (rep *Reporter) peerStats() (out []kv.PeerStats) {
	if rep.host.Transport == nil {
		return nil
	}
	names := map[kv.MemberID]string{}
	for _, m := range rep.host.Machine.Members() {
		names[m.ID] = m.Name
	}
	var lags map[uint64]uint64
	if len(names) > 1 {
		lags = rep.peerLags()
	}
	isPeer := map[uint64]bool{}
	for _, p := range rep.host.Transport.Peers() {
		isPeer[p.ID] = true
		s := kv.PeerStats{
			Member: kv.MemberID(p.ID), Name: names[kv.MemberID(p.ID)], Connected: p.Connected, RoundTrips: rep.host.Counters.RoundTrips.Load(p.ID),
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
	rep.host.Counters.RoundTrips.Retain(func(peer uint64) bool { return isPeer[peer] })
	return out
}

// lagTimeout limits how long peerLags waits for a response from the replica.
const lagTimeout = 100 * time.Millisecond

// peerLags returns how many log entries each other member is missing. It returns nil on a follower.
func (rep *Reporter) peerLags() map[uint64]uint64 {
	if rep.host.Replica.Status().Role != replica.Leader {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), lagTimeout)
	defer cancel()
	peers, err := rep.host.Replica.Peers(ctx)
	if err != nil {
		return nil
	}
	lags := map[uint64]uint64{}
	for _, p := range peers.List {
		lags[p.ID] = p.Lag
	}
	return lags
}
