package member

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/kv"
)

var _ kv.HealthReporter = (*Node)(nil)

func (n *Node) Conditions() []kv.Condition {
	now, s := time.Now(), n.replica.Status()
	diskWrites := kv.Condition{Name: "disk_writes", Next: "check the disk of the data directory, or move the member to another disk"}
	if s.DiskStalled {
		diskWrites.Reason = fmt.Sprintf("a disk write has not finished for more than %v", n.cfg.ElectionTimeout)
	}
	diskSpace := kv.Condition{
		Name: "disk_space", Minor: true,
		Next: "free space on the disk of the data directory; deletes and compaction continue",
	}
	if n.wal.DiskFull() {
		diskSpace.Reason = "the disk is full, and puts are rejected"
	}
	memory, caughtUp := n.memory.Condition(), lagCondition(n.history.Commits(now), kv.Index(s.Applied), kv.Index(s.Commit))
	if slices.Contains(s.Learners, uint64(n.id)) { // the cluster continues to write, so clients must use other members
		_, _, full := n.memory.Usage()
		memory.Minor, diskSpace.Minor = !full, diskSpace.Reason == ""
	}
	if c := copyProgress(n); c != nil {
		caughtUp.Reason, caughtUp.Next = c.String(), "the member serves requests when the copy is complete"
	}
	return []kv.Condition{
		n.leaderCondition(now),
		caughtUp,
		diskWrites,
		diskSpace,
		memory,
		n.conflictCondition(),
		diskLatencyCondition(n.history.RecentWrites(&n.counters.LogWrites, stats.LastTwentySeconds)),
	}
}

// copyProgress returns nil unless n receives a snapshot, or waits for its first one.
func copyProgress(n *Node) *kv.CopyProgress {
	if received, size, active := n.replica.Receiving(); active || n.machine.Cluster() == 0 {
		return &kv.CopyProgress{Received: received, Size: size}
	}
	return nil
}

// checkHasData returns an error until n has the data of its cluster. An empty state would report all keys as missing.
func checkHasData(n *Node) error {
	if n.machine.Cluster() != 0 {
		return nil
	}
	return kv.WithNextStep(kv.Errorf(kv.Unavailable, "this member has no data yet: it is %v", cmp.Or(copyProgress(n), new(kv.CopyProgress))),
		"use another member, or wait until the copy is complete")
}

func (n *Node) leaderCondition(now time.Time) kv.Condition {
	c := kv.Condition{
		Name: "leader",
		Next: "a majority of the voters must run and be connected; the status of the cluster shows the missing members",
	}
	s := n.replica.Status()
	if s.Leader != 0 {
		return c
	}
	c.Reason = "no leader is known"
	if d := n.history.LeaderlessFor(now); d > 0 {
		c.Reason = "no leader for " + kv.FormatDuration(d)
	}
	if n.transport == nil || len(s.Voters) < 2 {
		return c
	}
	others, connected, missing := 0, map[kv.MemberID]bool{}, []string(nil)
	for _, p := range n.transport.Peers() {
		others++
		if p.Connected {
			connected[kv.MemberID(p.ID)] = true
		}
	}
	for _, m := range n.machine.Members() {
		if m.ID != n.id && !m.Learner && !connected[m.ID] {
			missing = append(missing, cmp.Or(m.Name, m.ID.String()))
		}
	}
	c.Reason += fmt.Sprintf("; %d of %d other members are connected", len(connected), others)
	slices.Sort(missing)
	if len(missing) > 0 {
		c.Reason += "; missing: " + strings.Join(missing, ", ")
	}
	return c
}

// maxApplyDelay is the longest time that a healthy member needs to apply an entry. A read can wait
// that long.
const maxApplyDelay = time.Second

func lagCondition(commits []stats.CommitSample, applied, committed kv.Index) kv.Condition {
	c := kv.Condition{Name: "caught_up", Next: "the member catches up automatically; if it does not, check its CPU and disk"}
	if applied >= committed {
		return c
	}
	if delay := stats.Delay(commits, applied); delay > maxApplyDelay {
		c.Reason = fmt.Sprintf("catching up: %d entries behind, for %v", committed-applied, delay.Round(100*time.Millisecond))
	}
	return c
}

// A disk counts as slow if 10% of the writes to the log take longer than slowWrite. There must also
// be at least minSlowWrites such writes, because fewer can have a temporary cause. slowWrite equals
// the threshold of the alert ConcordDiskSlow. For comparison, etcd's tuning guide recommends 10 ms.
const (
	slowWrite     = 100 * time.Millisecond
	minSlowWrites = 5
)

// diskLatencyCondition reports whether the disk is slow. The histogram contains only the writes of
// the last 10 to 20 seconds. Over a longer time, many earlier fast writes would hide a few recent
// slow ones.
func diskLatencyCondition(writes kv.DurationHistogram) kv.Condition {
	c := kv.Condition{
		Name: "disk_latency", Minor: true,
		Next: "use a separate disk with fast fsync for the data directory; every write waits for a majority of the disks",
	}
	slow := uint64(0)
	for _, count := range writes.Counts[kv.DurationBucket(slowWrite)+1:] {
		slow += count
	}
	if p90 := writes.Quantile(0.9); slow >= minSlowWrites && p90 > slowWrite {
		c.Reason = fmt.Sprintf("the disk is slow: one of ten log writes takes longer than %v", p90.Round(time.Millisecond))
	}
	return c
}
