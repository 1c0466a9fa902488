package client

import (
	"context"
	"strconv"

	"github.com/concord-kv/concord/internal/api/wire"
)

// ClusterStatus describes a cluster and all its members. IDs are hexadecimal. It is the JSON object
// of GET /v1/cluster/status. Later versions can add fields to it, and to the types of its fields.
//
// Fields:
//   - Cluster string
//   - Asked string: The ID of the member that collected the status.
//   - Leader string: The ID of the leader; empty without one.
//   - Term uint64
//   - Health ClusterHealth
//   - Alarms []ClusterAlarm
//   - Members []MemberStatus
//   - Backups *ClusterBackups: Missing if no member has scheduled backups.
//   - Zones *ClusterZones: Missing if no member has a zone.
type ClusterStatus = wire.Status

// ClusterHealth summarizes a ClusterStatus.
//
// Fields:
//   - Summary string: For example: 3 of 3 voters, survives 1 failure.
//   - Next string: The next step; may be empty.
//   - Notes []string: Other problems.
//   - InfoNotes int: How many of the notes need no action.
//   - Voters int
//   - VotersUp int
//   - Survives int: The number of voters that may fail; -1 without a leader.
//   - Unknown bool: True if no working leader has reported its voters; survives is then at most 0.
//   - Serving bool: Whether the cluster serves writes and linearizable reads.
type ClusterHealth = wire.Health

// ClusterAlarm is an active alarm.
//
// Fields:
//   - Member string
//   - Type string: One of: NOSPACE, CORRUPT, DIVERGENT.
type ClusterAlarm = wire.Alarm

// ClusterBackups is the state of the scheduled backups.
//
// Fields:
//   - Destination string: A directory or an S3 URL.
//   - IntervalMillis int64: The time between two full backups.
//   - VerifiedAgeMillis int64: The age of the newest verified full backup; -1 if none is known.
//   - UploadAgeMillis int64: The age of the newest upload; -1 if none is known.
//   - Problem string: The reason why backups fail or are too old; empty if there is no problem.
type ClusterBackups = wire.Backups

// ClusterZones describes how the voting members are spread over failure zones, such as data
// centers.
//
// Fields:
//   - Summary string: For example: survives the loss of any one zone. Empty if the cluster does not
//     serve requests, or if its tolerance is unknown.
//   - List []ClusterZone
type ClusterZones = wire.Zones

// ClusterZone is one zone of ClusterZones.
//
// Fields:
//   - Name string: Empty for the members without a zone.
//   - Voters int
//   - Up int
//   - Spares int: The number of learners that the autopilot may promote.
//   - Critical bool: Whether the loss of this zone would stop the cluster.
type ClusterZone = wire.Zone

// MemberStatus is the status of one member. Report is nil if the member did not respond.
//
// Fields:
//   - Member MemberInfo (embedded)
//   - FeatureLevel uint32: The highest feature level that the program of the member supports; 0 if
//     unknown.
//   - Answered bool: If false, role and the following fields are missing.
//   - Error string: The reason why the member did not respond.
//   - SilentMillis int64: The time since another member last received a message from this member.
//   - Connected bool: Whether the leader is connected to this member.
//   - Unacknowledged bool: True if the member does not receive, store and apply the log in time.
//   - Fault string: The reason for unacknowledged, for example: has a full disk.
//   - LagEntries uint64: The number of entries that the leader has committed and the member has not
//     applied.
//   - LagMillis int64: The age of the oldest of these entries, with a precision of 0.1 s.
//   - RoundTripMicros int64: The round-trip time from the leader; 0 if unknown.
//   - Report *MemberReport (embedded)
type MemberStatus = wire.MemberStatus

// MemberInfo contains the ID, the name and the addresses of a member.
//
// Fields:
//   - ID string
//   - Name string: Empty until the member has started.
//   - Learner bool: Whether the member is a learner.
//   - PeerAddrs []string
//   - ClientAddrs []string
//   - Zone string: The failure domain of the member; missing if it has none.
//   - NeverVote bool: Whether the member was started with --never-vote.
//   - Demoted bool: Whether an operator has demoted the member.
type MemberInfo = wire.Member

// MemberReport is the status that a member reports about itself.
//
// Fields:
//   - Role string: One of: leader, follower, learner, candidate, pre-candidate.
//   - Term uint64
//   - Committed uint64
//   - Applied uint64
//   - Revision int64
//   - Hash string: The state hash at the applied index. It is equal on all members at the same
//     index. 0 without the role root or concord:backup.
//   - Version string
//   - ClusterLevel uint32: The feature level that the cluster uses.
//   - Up int64: In milliseconds.
//   - Disk MemberDisk
//   - Memory MemberMemory
//   - Load MemberLoad
//   - Copy *MemberCopy: Missing unless the member copies the data from the leader.
//   - Wrong []MemberProblem: The conditions that affect the member; see /readyz.
//   - NoValidator bool: Whether the member cannot check schemas, and rejects the writes below them.
type MemberReport = wire.Report

// MemberDisk is the state of the disk with the data directory.
//
// Fields:
//   - WriteP99Micros int64: 99th percentile of the log write latency in the last minute,
//     interpolated between the bounds of a histogram; 0 without writes.
//   - FreeBytes int64: -1 if unknown.
//   - Full bool
//   - Stalled bool
type MemberDisk = wire.Disk

// MemberMemory is the memory usage of a member.
//
// Fields:
//   - StateBytes int64: The size of keys, values and history in memory.
//   - ResidentBytes int64: The memory of the process; -1 if unknown.
//   - LimitBytes int64: The memory limit; 0 if none.
//   - UsedBytes int64: The memory that counts for the limit.
//   - Full bool: Whether writes that need memory are rejected; for a voter, by all members.
type MemberMemory = wire.Memory

// MemberCopy is the progress of a member that copies the data from the leader.
//
// Fields:
//   - Received int64
//   - Size int64: 0 if unknown.
type MemberCopy = wire.Copy

// MemberProblem is a health condition that a member does not meet.
//
// Fields:
//   - Name string
//   - Reason string
//   - Next string
//   - Minor bool: Whether the member still serves linearizable reads.
type MemberProblem = wire.Problem

// MemberLoad describes the load of a member: counters that have accumulated since its start, and
// gauges.
//
// Fields:
//   - ProcessorMillis int64: The CPU time of the process; -1 if unknown.
//   - LeaderChanges uint64
//   - Puts uint64: The number of puts that the member has applied.
//   - Deletes uint64
//   - Keys int64
//   - Leases int64
//   - Watches int64
//   - WatchLag int64: The number of revisions that the slowest watch is behind.
//   - Waiting int64: Calls that wait for a quorum.
//   - Queued int64: Bytes in the send queues to other members.
//   - Under int64: Running calls and streams of clients.
//   - Connections int64: Client connections.
//   - LogWrites Latencies
//   - Reads CallCounts
//   - Writes CallCounts
type MemberLoad = wire.Load

// CallCounts counts the finished calls of a member's clients.
//
// Fields:
//   - Failed uint64
//   - Latencies Latencies (embedded)
type CallCounts = wire.Calls

// Latencies is a histogram of durations. Its method Durations converts it to a
// kv.DurationHistogram.
//
// Fields:
//   - Count uint64
//   - SumMicros int64
//   - Cells []LatencyBucket: The non-empty histogram buckets, in ascending order.
type Latencies = wire.Latencies

// LatencyBucket is one bucket of Latencies.
//
// Fields:
//   - UpTo float64: The upper bound in seconds; 0 means no bound.
//   - Count uint64
type LatencyBucket = wire.Bucket

// ClusterStatus returns the health, the lag and the load of all members. It works without a
// majority. One member collects the data, and waits at most one second for the others.
//
// If that member reports the cluster as unavailable, the client tries to ask a member that can
// reach a majority.
func (c *Client) ClusterStatus(ctx context.Context) (ClusterStatus, error) {
	status, err := send(ctx, c, &wire.GetStatus, wire.None{})
	if err == nil && !status.Health.Serving && c.preferQuorum(ctx) {
		if better, err := send(ctx, c, &wire.GetStatus, wire.None{}); err == nil {
			status = better
		}
	}
	cluster, _ := strconv.ParseUint(status.Cluster, 16, 64) // 0 after an error
	c.members.observe(cluster)
	return status, err
}
