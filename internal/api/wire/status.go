package wire

import (
	"net/http"
	"strconv"
	"time"

	"github.com/concord-kv/concord/kv"
)

// GetStatus is the endpoint for the status of all members.
var GetStatus = Endpoint[None, Status]{
	Method: http.MethodGet, Path: "/v1/cluster/status", Right: kv.AnyUser, Lenient: true,
	Summary: "Get the status of all members and a summary.",
	Description: `The member requests the status of all other members and waits for about
one election timeout. It does not need a quorum.`,
}

// Status describes a cluster and all its members.
type Status struct {
	Cluster string         `json:"cluster_id"`
	Asked   string         `json:"asked" doc:"The ID of the member that collected the status."`
	Leader  string         `json:"leader" doc:"The ID of the leader; empty without one."`
	Term    uint64         `json:"term"`
	Health  Health         `json:"health"`
	Alarms  []Alarm        `json:"alarms"`
	Members []MemberStatus `json:"members"`
	Backups *Backups       `json:"backups,omitempty" doc:"Missing if no member has scheduled backups."`
	Zones   *Zones         `json:"zones,omitempty" doc:"Missing if no member has a zone."`
}

// Health summarizes a Status.
type Health struct {
	Summary   string   `json:"summary" doc:"For example: 3 of 3 voters, survives 1 failure."`
	Next      string   `json:"next" doc:"The next step; may be empty."`
	Notes     []string `json:"notes" doc:"Other problems."`
	InfoNotes int      `json:"info_notes,omitempty" doc:"How many of the notes need no action."`
	Voters    int      `json:"voters"`
	VotersUp  int      `json:"voters_up"`
	Survives  int      `json:"survives" doc:"The number of voters that may fail; -1 without a leader."`
	Unknown   bool     `json:"unknown,omitempty" doc:"True if no working leader has reported its voters; survives is then at most 0."`
	Serving   bool     `json:"serving" doc:"Whether the cluster serves writes and linearizable reads."`
}

// Alarm is an active alarm.
type Alarm struct {
	Member string `json:"member"`
	Type   string `json:"type" schema:"enum: [NOSPACE, CORRUPT, DIVERGENT]"`
}

// MemberStatus is the status of one member. Report is nil if the member did not respond.
type MemberStatus struct {
	_ struct{} `doc:"The status of one member."`
	Member
	FeatureLevel    uint32 `json:"feature_level" doc:"The highest feature level that the program of the member supports; 0 if unknown."`
	Answered        bool   `json:"answered" doc:"If false, role and the following fields are missing."`
	Error           string `json:"error,omitempty" doc:"The reason why the member did not respond."`
	SilentMillis    int64  `json:"silent_ms" doc:"The time since another member last received a message from this member."`
	Connected       bool   `json:"connected" doc:"Whether the leader is connected to this member."`
	Unacknowledged  bool   `json:"unacknowledged,omitempty" doc:"True if the member does not receive, store and apply the log in time."`
	Fault           string `json:"fault,omitempty" doc:"The reason for unacknowledged, for example: has a full disk."`
	LagEntries      uint64 `json:"lag_entries" doc:"The number of entries that the leader has committed and the member has not applied."`
	LagMillis       int64  `json:"lag_ms" doc:"The age of the oldest of these entries, with a precision of 0.1 s."`
	RoundTripMicros int64  `json:"round_trip_us" doc:"The round-trip time from the leader; 0 if unknown."`
	*Report
}

// Report is the status that a member reports about itself.
type Report struct {
	Role         string    `json:"role" schema:"enum: [leader, follower, learner, candidate, pre-candidate]"`
	Term         uint64    `json:"term"`
	Committed    uint64    `json:"committed_index"`
	Applied      uint64    `json:"applied_index"`
	Revision     int64     `json:"revision"`
	Hash         string    `json:"hash" doc:"The state hash at the applied index. It is equal on all members at the same index. 0 without the role root or concord:backup."`
	Version      string    `json:"version"`
	ClusterLevel uint32    `json:"cluster_level" doc:"The feature level that the cluster uses."`
	Up           int64     `json:"up_ms"`
	Disk         Disk      `json:"disk"`
	Memory       Memory    `json:"memory"`
	Load         Load      `json:"load"`
	Copy         *Copy     `json:"copy,omitempty" doc:"Missing unless the member copies the data from the leader."`
	Wrong        []Problem `json:"wrong" doc:"The conditions that affect the member; see /readyz."`
	NoValidator  bool      `json:"no_validator,omitempty" doc:"Whether the member cannot check schemas, and rejects the writes below them."`
}

// Copy describes how much of a Raft snapshot a member has received so far.
type Copy struct {
	Received int64 `json:"received_bytes"`
	Size     int64 `json:"size_bytes" doc:"0 if unknown."`
}

// Disk is the state of the disk with the data directory.
type Disk struct {
	WriteP99Micros int64 `json:"log_write_p99_us" doc:"99th percentile of the log write latency in the last minute, interpolated between the bounds of a histogram; 0 without writes."`
	FreeBytes      int64 `json:"free_bytes" doc:"-1 if unknown."`
	Full           bool  `json:"full"`
	Stalled        bool  `json:"stalled"`
}

// Memory is the memory usage of a member.
type Memory struct {
	StateBytes    int64 `json:"state_bytes" doc:"The size of keys, values and history in memory."`
	ResidentBytes int64 `json:"resident_bytes" doc:"The memory of the process; -1 if unknown."`
	LimitBytes    int64 `json:"limit_bytes" doc:"The memory limit; 0 if none."`
	UsedBytes     int64 `json:"used_bytes" doc:"The memory that counts for the limit."`
	Full          bool  `json:"full" doc:"Whether writes that need memory are rejected; for a voter, by all members."`
}

// Problem describes a failed health check of a member. It contains the reason for the failure, and
// advice for the operator.
type Problem struct {
	Name   string `json:"name"`
	Reason string `json:"reason"`
	Next   string `json:"next"`
	Minor  bool   `json:"minor" doc:"Whether the member still serves linearizable reads."`
}

// FromOverview converts the cluster status o, including its health assessment, to the JSON type
// [Status].
func FromOverview(o *kv.Overview) Status {
	h := o.Health()
	s := Status{
		Cluster: o.Cluster.String(), Asked: o.Asked.String(), Leader: fromID(o.Leader), Term: uint64(o.Term),
		Health: Health{
			Summary: h.Summary, Next: h.Next, Notes: append([]string{}, h.Notes...), InfoNotes: h.InfoNotes,
			Voters: h.Voters, VotersUp: h.Up, Survives: h.Survives, Unknown: h.Unknown, Serving: h.Serving(),
		},
		Alarms: []Alarm{}, Members: []MemberStatus{}, Backups: fromBackups(o, time.Now()), Zones: fromZones(o),
	}
	for _, f := range SettingFindings(o) {
		s.Health.Notes = append(s.Health.Notes, f.String())
		if f.Severity == kv.SeverityInfo {
			s.Health.InfoNotes++
		}
	}
	for _, a := range o.Alarms {
		s.Alarms = append(s.Alarms, Alarm{Member: a.Member.String(), Type: a.Type.String()})
	}
	for i := range o.Members {
		s.Members = append(s.Members, fromMemberOverview(&o.Members[i]))
	}
	return s
}

func fromMemberOverview(m *kv.MemberOverview) MemberStatus {
	f := MemberStatus{
		Member: FromMember(&m.Member), FeatureLevel: m.Level,
		Answered: m.Report != nil, Error: m.Err, SilentMillis: m.Silent.Milliseconds(), Connected: m.Connected, Unacknowledged: m.Unacknowledged,
		Fault: m.Fault, LagEntries: uint64(m.Lag), LagMillis: m.Behind.Milliseconds(), RoundTripMicros: m.RoundTrip.Microseconds(),
	}
	f.Zone = m.CurrentZone()
	if r := m.Report; r != nil {
		f.Report = &Report{
			Role: r.Role.String(), Term: uint64(r.Term), Committed: uint64(r.Committed), Applied: uint64(r.Applied),
			Revision: int64(r.Revision), Hash: strconv.FormatUint(r.Hash, 16), Version: r.Version, Up: r.UpTime.Milliseconds(),
			ClusterLevel: r.ClusterLevel,
			Disk:         Disk{WriteP99Micros: r.LogWrite.Microseconds(), FreeBytes: r.DiskFree, Full: r.DiskFull, Stalled: r.DiskStalled},
			Memory: Memory{
				StateBytes: r.MemoryBytes, ResidentBytes: r.Resident, LimitBytes: r.MemoryLimit, UsedBytes: r.MemoryUsed, Full: r.MemoryFull,
			},
			Load: fromReport(r), Copy: (*Copy)(r.Copy), Wrong: fromConditions(r.Wrong), NoValidator: r.NoValidator,
		}
	}
	return f
}

func fromConditions(all []kv.Condition) []Problem {
	out := []Problem{}
	for _, c := range all {
		out = append(out, Problem(c))
	}
	return out
}
