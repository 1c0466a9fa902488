package metrics

import (
	"math"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// Sections of the generated documentation.
const (
	topicCluster   = "Cluster"
	topicPeers     = "Connections between members"
	topicCalls     = "Calls"
	topicLog       = "Log and disk"
	topicState     = "State and memory"
	topicSnapshots = "Snapshots and backups"
	topicHistory   = "History"
	topicWatches   = "Watches"
	topicLeases    = "Leases and TTLs"
	topicAccess    = "Authentication and authorization"
	topicServer    = "Server"
	topicEtcd      = "Metrics of etcd"
)

var clusterFamilies = []Family{
	{
		Name: "concord_info", Kind: Gauge, Topic: topicCluster,
		Help:   "Always 1. The labels contain the version, name and ID of the member, and the cluster ID.",
		Labels: []string{"version", "name", "member", "cluster"},
		values: func(s *sample, put func(v float64, labels ...string)) {
			put(1, s.status.Version, s.member.Name, s.status.Member.String(), s.status.Cluster.String())
		},
	},
	{
		Name: "concord_role", Kind: Gauge, Topic: topicCluster, Labels: []string{"role"},
		Help: "1 for the current Raft role of the member, 0 for all other roles.",
		values: func(s *sample, put func(v float64, labels ...string)) {
			for r := kv.Follower; r <= kv.LearnerRole; r++ {
				put(oneIf(s.status.Role == r), r.String())
			}
		},
	},
	{
		Name: "concord_leader_known", Help: "1 if the member knows the current leader, otherwise 0.", Kind: Gauge, Topic: topicCluster,
		value: func(s *sample) float64 { return oneIf(s.status.Leader != 0) },
	},
	{
		Name: "concord_leader_changes_total", Help: "Number of times that the member observed a new leader.", Topic: topicCluster,
		value: func(s *sample) float64 { return float64(s.member.LeaderChanges) },
	},
	{
		Name: "concord_up_seconds", Help: "Time since the member started.", Kind: Gauge, Topic: topicCluster,
		value: func(s *sample) float64 { return s.member.UpTime.Seconds() },
	},
	{
		Name: "concord_term", Help: "Current Raft term of the member.", Kind: Gauge, Topic: topicCluster,
		value: func(s *sample) float64 { return float64(s.status.Term) },
	},
	{
		Name: "concord_committed_index", Kind: Gauge, Topic: topicCluster,
		Help:  "Index of the last log entry that the member knows to be committed.",
		value: func(s *sample) float64 { return float64(s.status.Committed) },
	},
	{
		Name: "concord_applied_index", Help: "Index of the last log entry that the member applied.", Kind: Gauge, Topic: topicCluster,
		value: func(s *sample) float64 { return float64(s.status.Applied) },
	},
	{
		Name: "concord_revision", Help: "Current revision of the key space on this member.", Kind: Gauge, Topic: topicCluster,
		value: func(s *sample) float64 { return float64(s.status.Revision) },
	},
	{
		Name: "concord_cluster_time_seconds", Kind: Gauge, Topic: topicCluster,
		Help:  "Cluster time, which determines when leases and TTLs expire. It does not advance without a leader or without writes.",
		value: func(s *sample) float64 { return float64(s.status.Time) / 1000 },
	},
	{
		Name: "concord_clock_seconds", Kind: Gauge, Topic: topicCluster,
		Help:  "System clock of the machine, as Unix time. Certificates, join tokens, JWTs, the history and restores use it.",
		value: func(s *sample) float64 { return float64(s.now.UnixNano()) / 1e9 },
	},
	{
		Name: "concord_voters", Help: "Number of voters.", Kind: Gauge, Topic: topicCluster,
		value: func(s *sample) float64 { return float64(s.member.Members.Voters) },
	},
	{
		Name: "concord_voters_connected", Kind: Gauge, Topic: topicCluster,
		Help:  "Number of voters that this member is connected to. A voter also counts itself.",
		value: func(s *sample) float64 { return float64(s.member.Members.Reached) },
	},
	{
		Name: "concord_failures_tolerated", Kind: Gauge, Topic: topicCluster,
		Help:  "Number of voters that can still fail, counting only working voters that reach each other. NaN except on the leader.",
		value: func(s *sample) float64 { return nanIfNegative(s.member.Members.Tolerance) },
	},
	{
		Name: "concord_learners", Help: "Number of learners.", Kind: Gauge, Topic: topicCluster,
		value: func(s *sample) float64 { return float64(s.member.Members.Learners) },
	},
	{
		Name: "concord_zones", Kind: Gauge, Topic: topicCluster,
		Help:  "Number of zones with a voter or with a learner that can become one. 0 if no member has a zone.",
		value: func(s *sample) float64 { return float64(s.member.Members.Zones) },
	},
	{
		Name: "concord_zones_critical", Kind: Gauge, Topic: topicCluster,
		Help:  "Number of zones without which the voters that this member is connected to are no majority.",
		value: func(s *sample) float64 { return float64(s.member.Members.CriticalZones) },
	},
	{
		Name: "concord_membership_changes_total", Topic: topicCluster, Labels: []string{"change"},
		Help:   "Membership changes that this member applied, by type.",
		values: labeledCounters(membersAdded, "added", "promoted", "removed", "updated", "demoted"),
	},
	{
		Name: "concord_alarm", Kind: Gauge, Topic: topicCluster, Labels: []string{"alarm"},
		Help: "Number of members for which an alarm is active, by alarm.",
		values: func(s *sample, put func(v float64, labels ...string)) {
			for _, t := range [...]kv.AlarmType{kv.AlarmNoSpace, kv.AlarmCorrupt, kv.AlarmDataMismatch} {
				n := 0.0
				for _, a := range s.member.Alarms {
					n += oneIf(a.Type == t)
				}
				put(n, t.String())
			}
		},
	},
	{
		Name: "concord_discovery_processes",
		Help: "Results of discovery: processes of this cluster (known), processes of other clusters or without a cluster (stranger), " +
			"and discovery methods that currently fail (problem).",
		Kind: Gauge, Topic: topicCluster, Labels: []string{"kind"},
		values: func(s *sample, put func(v float64, labels ...string)) {
			m := &s.member.Members
			put(float64(m.Known), "known")
			put(float64(m.Strangers), "stranger")
			put(float64(m.Problems), "problem")
		},
	},

	{
		Name: "concord_peer_connected", Kind: Gauge, Topic: topicPeers, Labels: peerLabel,
		Help:   "1 if this member is connected to the peer, otherwise 0.",
		values: peerValues(func(p *kv.PeerStats) float64 { return oneIf(p.Connected) }),
	},
	{
		Name: "concord_peer_silent_seconds", Kind: Gauge, Topic: topicPeers, Labels: peerLabel,
		Help:   "Time since the last message from the peer.",
		values: peerValues(func(p *kv.PeerStats) float64 { return p.Silent.Seconds() }),
	},
	{
		Name: "concord_peer_round_trip_seconds", Kind: Histogram, Topic: topicPeers, Labels: peerLabel,
		Help: "Round-trip time of pings to the peer.",
		histograms: func(s *sample, put func(d *kv.DurationHistogram, labels ...string)) {
			for i := range s.member.Peers {
				put(&s.member.Peers[i].RoundTrips, peerName(&s.member.Peers[i]))
			}
		},
	},
	{
		Name: "concord_peer_sent_bytes_total", Help: "Bytes of the messages sent to the peer.", Topic: topicPeers, Labels: peerLabel,
		values: peerValues(func(p *kv.PeerStats) float64 { return float64(p.Sent) }),
	},
	{
		Name: "concord_peer_received_bytes_total", Help: "Bytes of the messages received from the peer.", Topic: topicPeers, Labels: peerLabel,
		values: peerValues(func(p *kv.PeerStats) float64 { return float64(p.Received) }),
	},
	{
		Name: "concord_peer_queue_bytes", Help: "Bytes in the send queue for the peer.", Kind: Gauge, Topic: topicPeers, Labels: peerLabel,
		values: peerValues(func(p *kv.PeerStats) float64 { return float64(p.Queued) }),
	},
	{
		Name: "concord_peer_dropped_messages_total", Topic: topicPeers, Labels: peerLabel,
		Help:   "Messages to the peer that were dropped because the peer was not connected or the send queue was full.",
		values: peerValues(func(p *kv.PeerStats) float64 { return float64(p.Dropped) }),
	},
	{
		Name: "concord_peer_lag_entries", Kind: Gauge, Topic: topicPeers, Labels: peerLabel,
		Help: "Committed log entries that the peer has not acknowledged. Only the leader exports this metric.",
		values: func(s *sample, put func(v float64, labels ...string)) {
			for i := range s.member.Peers {
				if p := &s.member.Peers[i]; p.Lag >= 0 {
					put(float64(p.Lag), peerName(p))
				}
			}
		},
	},
	{
		Name: "concord_peer_disconnects_total", Help: "Lost connections to peers.", Topic: topicPeers, value: counter(disconnects),
	},
	{
		Name: "concord_peer_bad_messages_total", Help: "Invalid messages received from peers.", Topic: topicPeers,
		value: func(s *sample) float64 { return float64(s.member.BadMessages) },
	},

	{
		Name: "concord_api_calls_total", Topic: topicCalls, Labels: []string{"operation", "result"},
		Help: "Finished calls to the member, by operation and result. Calls from gRPC, HTTP and the embedding program are included.",
		values: func(s *sample, put func(v float64, labels ...string)) {
			for op := 1; op <= observe.OpCount; op++ {
				results := &s.events.operations[op].results
				for r := range results {
					if n := results[r].Load(); n > 0 || r == 0 {
						put(float64(n), observe.Op(op).String(), resultNames[r])
					}
				}
			}
		},
	},
	{
		Name: "concord_api_seconds", Kind: Histogram, Topic: topicCalls, Labels: []string{"operation"},
		Help: "Duration of calls to the member, by operation. For a watch, the time until it was created.",
		histograms: func(s *sample, put func(d *kv.DurationHistogram, labels ...string)) {
			for op := 1; op <= observe.OpCount; op++ {
				if d := s.events.operations[op].durations.Load(); d.Count() > 0 {
					put(&d, observe.Op(op).String())
				}
			}
		},
	},
	{
		Name: "concord_write_phase_seconds",
		Help: "Duration of each phase of a write: queue (until the write is in a log entry), log (until the entry is durable on this member), " +
			"replicate (until a majority stored it), apply (until it is applied), answer (until the caller has the result).",
		Kind: Histogram, Topic: topicCalls, Labels: []string{"phase"},
		histograms: func(s *sample, put func(d *kv.DurationHistogram, labels ...string)) {
			for i, name := range phaseNames {
				d := s.events.phases[i].Load()
				put(&d, name)
			}
		},
	},
	{
		Name: "concord_proposals_waiting", Help: "Writes received by this member that are not yet committed.", Kind: Gauge, Topic: topicCalls,
		value: func(s *sample) float64 { return float64(s.member.Proposals.Waiting) },
	},
	{
		Name: "concord_proposals_waiting_bytes", Kind: Gauge, Topic: topicCalls,
		Help:  "Total size of the writes received by this member that are not yet committed.",
		value: func(s *sample) float64 { return float64(s.member.Proposals.WaitingBytes) },
	},
	{
		Name: "concord_proposals_failed_total", Topic: topicCalls,
		Help: "Writes that failed because of a missing leader, a timeout, a cancellation or a resource limit. " +
			"Some of them may still have taken effect.",
		value: func(s *sample) float64 { return float64(s.events.failedProposals.Load()) },
	},
	{
		Name: "concord_read_keys_total", Help: "Keys returned by reads.", Topic: topicCalls,
		value: func(s *sample) float64 { return float64(s.events.readKeys.Load()) },
	},
}

var peerLabel = []string{"peer"}

func peerName(p *kv.PeerStats) string {
	if p.Name != "" {
		return p.Name
	}
	return p.Member.String()
}

func peerValues(value func(p *kv.PeerStats) float64) func(s *sample, put func(v float64, labels ...string)) {
	return func(s *sample, put func(v float64, labels ...string)) {
		for i := range s.member.Peers {
			put(value(&s.member.Peers[i]), peerName(&s.member.Peers[i]))
		}
	}
}

func counter(i int) func(s *sample) float64 {
	return func(s *sample) float64 { return float64(s.events.counters[i].Load()) }
}

// labeledCounters returns a function that exports one counter for each label value. The counters
// are consecutive elements of Events.counters, starting at the given index.
func labeledCounters(first int, names ...string) func(s *sample, put func(v float64, labels ...string)) {
	return func(s *sample, put func(v float64, labels ...string)) {
		for i, name := range names {
			put(float64(s.events.counters[first+i].Load()), name)
		}
	}
}

func oneIf(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func nanIfNegative(v int64) float64 {
	if v < 0 {
		return math.NaN()
	}
	return float64(v)
}
