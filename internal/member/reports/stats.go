package reports

import (
	"cmp"
	"context"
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

// idleSampleInterval is how often [Reporter.SampleStats] records statistics while the member
// applies no log entries.
const idleSampleInterval = time.Second

// SampleStats periodically records the commit index and the latency of log writes, until ctx ends.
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
	c := rep.host.Counters
	s := rep.host.Replica.Status()
	waiting, waitingBytes := rep.host.Replica.Pending()
	v := cmp.Or(rep.verdict(), &verdict{Tolerance: -1})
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
			ExpiringTokens: int64(len(access.Expiring(rep.host.Machine.Status().Time, time.Now().UnixMilli()))),
		},
		Peers:  rep.peerStats(v),
		Alarms: rep.host.Machine.Alarms(),
		Quotas: rep.host.Machine.Quotas(),
		Memory: rep.MemoryUsage(),
	}
	out.Members = rep.membershipStats(&s, out.Peers, v)
	rep.host.AddStats(&out)
	return out
}

func (rep *Reporter) MemoryUsage() (m kv.MemoryStats) {
	m.Limit, m.Used, m.Full = rep.memoryUsage()
	return m
}

func (rep *Reporter) membershipStats(s *replica.Status, peers []kv.PeerStats, v *verdict) kv.MembershipStats {
	connected := map[uint64]bool{uint64(rep.host.ID): true}
	for _, p := range peers {
		connected[uint64(p.Member)] = p.Connected
	}
	out := kv.MembershipStats{Voters: int64(len(s.Voters)), Learners: int64(len(s.Learners)), Tolerance: int64(v.Tolerance)}
	for _, id := range s.Voters {
		if connected[id] {
			out.Reached++
		}
	}
	members := rep.host.Machine.Members()
	up := func(i int) bool {
		if v.Members == nil { // only the leader has a verdict
			return connected[uint64(members[i].ID)]
		}
		return v.works(members[i].ID)
	}
	for _, z := range kv.ZonesOf(members, up) {
		if z.Voters+z.Spares > 0 {
			out.Zones++
		}
		if z.Critical {
			out.CriticalZones++
		}
	}
	return out
}

func (rep *Reporter) peerStats(v *verdict) (out []kv.PeerStats) {
	if rep.host.Transport == nil {
		return nil
	}
	names := map[kv.MemberID]string{}
	for _, m := range rep.host.Machine.Members() {
		names[m.ID] = m.Name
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
		if m, known := v.Members[s.Member]; known {
			s.Lag = int64(m.lag)
		}
		out = append(out, s)
	}
	rep.host.Counters.RoundTrips.Retain(func(peer uint64) bool { return isPeer[peer] })
	return out
}
