package reports

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/kv"
)

var _ kv.HealthReporter = (*Reporter)(nil)

func (rep *Reporter) Conditions() []kv.Condition {
	now := time.Now()
	s := rep.host.Replica.Status()
	diskWrites := kv.Condition{Name: "disk_writes", Next: "check the disk of the data directory, or move the member to another disk"}
	if s.DiskStalled {
		diskWrites.Reason = fmt.Sprintf("a disk write has not finished for more than %v", rep.host.ElectionTimeout)
	}
	if diskWrites.Reason == "" && rep.host.Replica.Fault() == replica.FaultStalled {
		diskWrites.Reason = "a test write to its disk fails or does not finish"
		diskWrites.Minor = true
	}
	if rep.host.Replica.Fault() == replica.FaultNoDirectory {
		diskWrites.Reason = "the data directory was deleted, moved or replaced"
		diskWrites.Next = "move it back; if it is gone, and no other member has the data, " +
			"dump the keys with the consistency eventual before you stop this member"
	}
	diskSpace := kv.Condition{
		Name: "disk_space", Minor: true,
		Next: "free space on the disk of the data directory; deletes and compaction continue",
	}
	if posix.LacksDescriptors(rep.host.WAL.AllocationError()) {
		diskSpace.Reason = "the process has too many open files, and puts are rejected"
		diskSpace.Next = "close some files of the process, or raise its limit of open files (ulimit -n, LimitNOFILE)"
	} else if rep.host.WAL.DiskFull() {
		diskSpace.Reason = "the disk is full, and puts are rejected"
	}
	// A member that rejects puts is unready only while the others accept them. If all members with
	// a full disk left a load balancer, no delete could reach the cluster.
	if diskSpace.Reason != "" && rep.host.Replica.HasRoomWithout(uint64(rep.host.ID)) {
		diskSpace.Minor = false
	}
	if diskSpace.Reason == "" && rep.host.Replica.Fault() == replica.FaultFull {
		diskSpace.Reason = "the disk has no space for another log file"
	}
	memory := rep.host.Memory.Condition()
	caughtUp := lagCondition(rep.history.Commits(now), kv.Index(s.Applied), kv.Index(s.Commit))
	// On a learner, report full memory or a full disk as a serious problem, so that clients switch
	// to other members. The voters keep accepting writes, so the learner would fall behind.
	if slices.Contains(s.Learners, uint64(rep.host.ID)) {
		_, _, full := rep.host.Memory.Usage()
		memory.Minor = !full
		diskSpace.Minor = diskSpace.Reason == ""
	}
	if s.Paused {
		memory.Reason = "the memory limit is reached, and this member applies no writes until the data fits"
		memory.Minor = false
		memory.Next = "give it more memory and raise its --memory-limit before its next start, or delete keys through another member"
	}
	if c := rep.CopyProgress(); c != nil {
		caughtUp.Reason = c.String()
		caughtUp.Next = "the member serves requests when the copy is complete"
	}
	if s.Paused { // waiting does not help
		caughtUp.Next = memory.Next
	}
	return []kv.Condition{
		rep.leaderCondition(now),
		caughtUp,
		diskWrites,
		diskSpace,
		memory,
		rep.host.Conflict(),
		diskLatencyCondition(rep.history.RecentWrites(&rep.host.Counters.LogWrites, stats.LastTwentySeconds)),
	}
}

// memoryUsage returns the memory limit and the memory use in bytes, and whether the member is out
// of memory.
func (rep *Reporter) memoryUsage() (limit, used int64, full bool) {
	limit, used, full = rep.host.Memory.Usage()
	// Also report the memory as full if the replica has paused for lack of memory. It can pause far
	// below the limit, if the data that it must load next would not fit.
	return limit, used, full || rep.host.Replica.Paused()
}

// CopyProgress returns how much of a snapshot this member has received. The result is nil unless a
// transfer is running, or the member still waits for its first snapshot.
func (rep *Reporter) CopyProgress() *kv.CopyProgress {
	if received, size, active := rep.host.Replica.Receiving(); active || rep.host.Machine.Cluster() == 0 {
		return &kv.CopyProgress{Received: received, Size: size}
	}
	return nil
}

// These texts explain why a member has no leader if it was started without the addresses of its
// peers.
const (
	NoPeersReason = "the cluster has other members, but this member was started without their addresses"
	NoPeersAdvice = "start it with --peers (option Peers), as before"
)

func (rep *Reporter) leaderCondition(now time.Time) kv.Condition {
	c := kv.Condition{
		Name: "leader",
		Next: "a majority of the voters must run and be connected; the status of the cluster shows the missing members",
	}
	s := rep.host.Replica.Status()
	if s.Leader != 0 {
		return c
	}
	c.Reason = "no leader is known"
	if d := rep.history.LeaderlessFor(now); d > 0 {
		c.Reason = "no leader for " + kv.FormatDuration(d)
	}
	if rep.host.Transport == nil && len(s.Voters)+len(s.Learners) > 1 {
		c.Reason = c.Reason + "; " + NoPeersReason
		c.Next = NoPeersAdvice
	}
	if rep.host.Transport == nil || len(s.Voters) < 2 {
		return c
	}
	others := 0
	connected := map[kv.MemberID]bool{}
	missing := []string(nil)
	for _, p := range rep.host.Transport.Peers() {
		others++
		if p.Connected {
			connected[kv.MemberID(p.ID)] = true
		}
	}
	for _, m := range rep.host.Machine.Members() {
		if m.ID != rep.host.ID && !m.Learner && !connected[m.ID] {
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

// maxApplyDelay is how long a committed entry may remain unapplied before the member is reported as
// catching up. So even on a healthy member, a read may have to wait this long.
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

// MedianLogWrite returns the typical duration of the writes that decide whether the disk is slow.
func (rep *Reporter) MedianLogWrite() time.Duration {
	writes := rep.history.RecentWrites(&rep.host.Counters.LogWrites, stats.LastTwentySeconds)
	return writes.Quantile(0.5)
}

// A disk counts as slow if 10% of the writes to the log take longer than slowWrite. There must also
// be at least minSlowWrites such writes, because fewer can have a temporary cause. slowWrite equals
// the threshold of the alert ConcordDiskSlow. For comparison, etcd's tuning guide recommends 10 ms.
const (
	slowWrite     = 100 * time.Millisecond
	minSlowWrites = 5
)

// diskLatencyCondition reports whether the disk is slow. Pass the durations of the log writes of
// only the last 10 to 20 seconds. Over a longer time, many earlier fast writes would hide a few
// recent slow ones.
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
