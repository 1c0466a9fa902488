package adminapi

import (
	"time"

	"github.com/concord-kv/concord/kv"
)

// Status is the response of GET /v1/cluster/status.
type Status struct {
	Cluster string         `json:"cluster_id"`
	Asked   string         `json:"asked"`
	Leader  string         `json:"leader"` // empty without a leader
	Term    uint64         `json:"term"`
	Health  Health         `json:"health"`
	Alarms  []Alarm        `json:"alarms"`
	Members []MemberStatus `json:"members"`
}

// Health summarizes a Status.
type Health struct {
	Summary  string   `json:"summary"`
	Next     string   `json:"next"`
	Notes    []string `json:"notes"`
	Voters   int      `json:"voters"`
	VotersUp int      `json:"voters_up"`
	// Survives is the number of further voter failures that the quorum tolerates; -1 without a leader.
	Survives int  `json:"survives"`
	Serving  bool `json:"serving"`
}

// Alarm is an active alarm.
type Alarm struct {
	Member string `json:"member"`
	Type   string `json:"type"`
}

// Member describes one member.
type Member struct {
	ID          string   `json:"id"`
	Name        string   `json:"name"`
	Learner     bool     `json:"learner"`
	PeerAddrs   []string `json:"peer_addrs"`
	ClientAddrs []string `json:"client_addrs"`
}

// MemberStatus is the status of one member.
type MemberStatus struct {
	Member
	// FeatureLevel is the highest feature level that the program of the member supports; 0 if unknown.
	FeatureLevel uint32 `json:"feature_level"`
	// Answered is true if the member responded. The field Report is then set. Otherwise, Error is
	// the reason, and SilentMillis is the time since the other members last received a message from
	// this member.
	Answered     bool   `json:"answered"`
	Error        string `json:"error,omitempty"`
	SilentMillis int64  `json:"silent_ms"`
	Connected    bool   `json:"connected"`
	// The replication lag of the member, and its round-trip time to the leader; 0 if unknown.
	LagEntries      uint64 `json:"lag_entries"`
	LagMillis       int64  `json:"lag_ms"`
	RoundTripMicros int64  `json:"round_trip_us"`
	*Report         `json:",omitempty"`
}

// Report is the status that a member reports about itself.
type Report struct {
	Role      string `json:"role"`
	Term      uint64 `json:"term"`
	Committed uint64 `json:"committed_index"`
	Applied   uint64 `json:"applied_index"`
	Revision  int64  `json:"revision"`
	// Hash is the state hash at the applied index.
	Hash    string `json:"hash"`
	Version string `json:"version"`
	Up      int64  `json:"up_ms"`
	Disk    Disk   `json:"disk"`
	Memory  Memory `json:"memory"`
	Load    Load   `json:"load"`
	// Wrong is the list of problems that the member currently has.
	Wrong []Condition `json:"wrong"`
}

// Disk is the state of the disk with the data directory.
type Disk struct {
	WriteP99Micros int64 `json:"log_write_p99_us"`
	// FreeBytes is -1 if unknown.
	FreeBytes int64 `json:"free_bytes"`
	Full      bool  `json:"full"`
	Stalled   bool  `json:"stalled"`
}

// Memory is the memory usage of a member.
type Memory struct {
	// StateBytes is the size of keys, values and history in memory.
	StateBytes int64 `json:"state_bytes"`
	// ResidentBytes is the memory of the process; -1 if unknown.
	ResidentBytes int64 `json:"resident_bytes"`
	// UsedBytes is the memory that counts towards the memory limit. LimitBytes is this limit; 0
	// means no limit.
	LimitBytes int64 `json:"limit_bytes"`
	UsedBytes  int64 `json:"used_bytes"`
	// Full is true if the member rejects writes because of its memory limit.
	Full bool `json:"full"`
}

// Members is the response of GET /v1/cluster/members.
type Members struct {
	Members []Member `json:"members"`
}

// MemberChange is the response to a change of a member.
type MemberChange struct {
	Member Member `json:"member"`
}

// Autopilot is the response of GET and PUT /v1/cluster/autopilot.
type Autopilot struct {
	Enabled         bool     `json:"enabled"`
	Voters          int      `json:"voters"`
	DeadAfterMillis int64    `json:"dead_after_ms"`
	Leader          string   `json:"leader"`
	Judgement       []string `json:"judgement"`
}

// AutopilotChange is the request of PUT /v1/cluster/autopilot. A setting does not
// change if its field is missing or null.
type AutopilotChange struct {
	Enabled         *bool  `json:"enabled,omitempty"`
	Voters          *int   `json:"voters,omitempty"`
	DeadAfterMillis *int64 `json:"dead_after_ms,omitempty"`
}

// Reads is the response of GET and PUT /v1/cluster/reads.
type Reads struct {
	LeaderReads   bool  `json:"leader_reads"`
	HistoryMillis int64 `json:"history_ms"`
	HistoryBytes  int64 `json:"history_bytes"`
}

// ReadsChange is the request of PUT /v1/cluster/reads. A setting does not change if its
// field is missing or null.
type ReadsChange struct {
	LeaderReads   *bool  `json:"leader_reads,omitempty"`
	HistoryMillis *int64 `json:"history_ms,omitempty"`
	HistoryBytes  *int64 `json:"history_bytes,omitempty"`
}

// NewMember is the request of POST /v1/cluster/add.
type NewMember struct {
	Name      string   `json:"name,omitempty"`
	PeerAddrs []string `json:"peer_addrs"`
}

// MemberRef selects a member by name or ID, for POST requests below /v1/cluster/ (except "add").
type MemberRef struct {
	Member string `json:"member"`
}

func fromMember(m *kv.Member) Member {
	return Member{
		ID: m.ID.String(), Name: m.Name, Learner: m.Learner,
		PeerAddrs: append([]string{}, m.PeerAddrs...), ClientAddrs: append([]string{}, m.ClientAddrs...),
	}
}

// fromID returns the text of an ID; empty for 0.
func fromID(id kv.MemberID) string {
	if id == 0 {
		return ""
	}
	return id.String()
}

func fromOverview(o *kv.Overview) Status {
	h := o.Health()
	s := Status{
		Cluster: o.Cluster.String(), Asked: o.Asked.String(), Leader: fromID(o.Leader), Term: uint64(o.Term),
		Health: Health{
			Summary: h.Summary, Next: h.Next, Notes: append([]string{}, h.Notes...),
			Voters: h.Voters, VotersUp: h.Up, Survives: h.Survives, Serving: h.Serving(),
		},
		Alarms: []Alarm{}, Members: []MemberStatus{},
	}
	for _, a := range o.Alarms {
		s.Alarms = append(s.Alarms, Alarm{a.Member.String(), a.Type.String()})
	}
	for i := range o.Members {
		s.Members = append(s.Members, fromMemberOverview(&o.Members[i]))
	}
	return s
}

func fromMemberOverview(m *kv.MemberOverview) MemberStatus {
	f := MemberStatus{
		Member: fromMember(&m.Member), FeatureLevel: m.Level,
		Answered: m.Report != nil, Error: m.Err, SilentMillis: m.Silent.Milliseconds(), Connected: m.Connected,
		LagEntries: uint64(m.Lag), LagMillis: m.Behind.Milliseconds(), RoundTripMicros: m.RoundTrip.Microseconds(),
	}
	if r := m.Report; r != nil {
		f.Report = &Report{
			Role: r.Role.String(), Term: uint64(r.Term), Committed: uint64(r.Committed), Applied: uint64(r.Applied),
			Revision: int64(r.Revision), Hash: hex(r.Hash), Version: r.Version, Up: r.UpTime.Milliseconds(),
			Disk:   Disk{WriteP99Micros: r.LogWrite.Microseconds(), FreeBytes: r.DiskFree, Full: r.DiskFull, Stalled: r.DiskStalled},
			Memory: Memory{StateBytes: r.MemoryBytes, ResidentBytes: r.Resident, LimitBytes: r.MemoryLimit, UsedBytes: r.MemoryUsed, Full: r.MemoryFull},
			Load:   fromReport(r), Wrong: fromConditions(r.Wrong),
		}
	}
	return f
}

func fromAutopilot(a *kv.AutopilotStatus) Autopilot {
	return Autopilot{
		Enabled: a.Enabled, Voters: a.Voters, DeadAfterMillis: a.DeadAfter.Milliseconds(),
		Leader: fromID(a.Leader), Judgement: append([]string{}, a.Judgement...),
	}
}

// apply copies the fields that c contains to a.
func (c *AutopilotChange) apply(a *kv.Autopilot) {
	if c.Enabled != nil {
		a.Enabled = *c.Enabled
	}
	if c.Voters != nil {
		a.Voters = *c.Voters
	}
	if c.DeadAfterMillis != nil {
		a.DeadAfter = time.Duration(*c.DeadAfterMillis) * time.Millisecond
	}
}

func (c *ReadsChange) rules() kv.ReadChange {
	r := kv.ReadChange{LeaderReads: c.LeaderReads, HistoryBytes: c.HistoryBytes}
	if c.HistoryMillis != nil {
		r.History = new(time.Duration(*c.HistoryMillis) * time.Millisecond)
	}
	return r
}
