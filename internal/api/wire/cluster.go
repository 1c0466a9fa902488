package wire

import (
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord/kv"
)

// The endpoints for the members and the settings of a cluster.
var (
	GetMembers = Endpoint[None, Members]{
		Method: http.MethodGet, Path: "/v1/cluster/members", Right: kv.AnyUser, Lenient: true,
		Summary: "List the members (linearizable read).",
	}
	AddMember = Endpoint[NewMember, MemberChange]{
		Method: http.MethodPost, Path: "/v1/cluster/add", Right: kv.ManageCluster, Lenient: true,
		Summary: "Add a member as a learner, before it is started.",
	}
	PromoteMember = Endpoint[MemberRef, MemberChange]{
		Method: http.MethodPost, Path: "/v1/cluster/promote", Right: kv.ManageCluster, Lenient: true,
		Summary: "Promote a learner to a voter. It must have caught up with the leader.",
	}
	DemoteMember = Endpoint[MemberRef, MemberChange]{
		Method: http.MethodPost, Path: "/v1/cluster/demote", Right: kv.ManageCluster,
		Summary:     "Make a member a learner that the autopilot does not promote.",
		Description: "Rejected if the remaining voters would have no quorum.",
	}
	RemoveMember = Endpoint[MemberRef, MemberChange]{
		Method: http.MethodPost, Path: "/v1/cluster/remove", Right: kv.ManageCluster, Lenient: true,
		Summary: "Remove a member permanently. Rejected if the remaining members would have no quorum.",
	}
	MoveLeader = Endpoint[MemberRef, MemberChange]{
		Method: http.MethodPost, Path: "/v1/cluster/move-leader", Right: kv.ManageCluster, Lenient: true,
		Summary:     "Transfer leadership to a voter. Returns the new leader.",
		Description: "If member is missing, the leader selects a voter that is up to date and near.",
	}
	Leave = Endpoint[MemberRef, MemberChange]{
		Method: http.MethodPost, Path: "/v1/cluster/leave", Right: kv.ManageCluster, Lenient: true,
		Summary: "Remove the member that receives the request, and stop it.",
		Description: `If member is set, it must be the member that receives the request. Rejected
if the remaining members would have no quorum.`,
	}
	GetAutopilot = Endpoint[None, Autopilot]{
		Method: http.MethodGet, Path: "/v1/cluster/autopilot", Right: kv.AnyUser, Lenient: true,
		Summary: "Get the autopilot settings and its next action.",
	}
	ChangeAutopilot = Endpoint[AutopilotChange, Autopilot]{
		Method: http.MethodPut, Path: "/v1/cluster/autopilot", Right: kv.ManageCluster, Lenient: true,
		Summary: "Change the autopilot settings. Missing fields keep their value.",
	}
	GetReads = Endpoint[None, Reads]{
		Method: http.MethodGet, Path: "/v1/cluster/reads", Right: kv.AnyUser, Lenient: true,
		Summary: "Get the read settings.",
	}
	ChangeReads = Endpoint[ReadsChange, Reads]{
		Method: http.MethodPut, Path: "/v1/cluster/reads", Right: kv.ManageCluster, Lenient: true,
		Summary: "Change the read settings. Missing fields keep their value.",
	}
	GetLogLevel = Endpoint[None, LogLevel]{
		Method: http.MethodGet, Path: "/v1/log-level", Right: kv.ReadTelemetry, Lenient: true,
		Summary: "Get the log level of this member.",
	}
	SetLogLevel = Endpoint[LogLevel, LogLevel]{
		Method: http.MethodPut, Path: "/v1/log-level", Right: kv.ManageCluster, Lenient: true,
		Summary: "Change the log level until the member restarts.",
	}
)

// Member describes one member.
type Member struct {
	ID          string   `json:"id"`
	Name        string   `json:"name" doc:"Empty until the member has started."`
	Learner     bool     `json:"learner" doc:"Whether the member is a learner."`
	PeerAddrs   []string `json:"peer_addrs"`
	ClientAddrs []string `json:"client_addrs"`
	Zone        string   `json:"zone,omitempty" doc:"The failure domain of the member; missing if it has none."`
	NeverVote   bool     `json:"never_vote,omitempty" doc:"Whether the member was started with --never-vote."`
	Demoted     bool     `json:"demoted,omitempty" doc:"Whether an operator has demoted the member."`
}

// FromMember returns the JSON form of a member.
func FromMember(m *kv.Member) Member {
	return Member{
		ID: m.ID.String(), Name: m.Name, Learner: m.Learner, Zone: m.Zone, NeverVote: m.NeverVote, Demoted: m.Demoted,
		PeerAddrs: append([]string{}, m.PeerAddrs...), ClientAddrs: append([]string{}, m.ClientAddrs...),
	}
}

// ToMember is the inverse of [FromMember].
func ToMember(m *Member) kv.Member {
	return kv.Member{
		ID: toID(m.ID), Name: m.Name, Learner: m.Learner, PeerAddrs: m.PeerAddrs, ClientAddrs: m.ClientAddrs,
		Zone: m.Zone, NeverVote: m.NeverVote, Demoted: m.Demoted,
	}
}

// fromID returns the text of an ID; empty for 0.
func fromID(id kv.MemberID) string {
	if id == 0 {
		return ""
	}
	return id.String()
}

func toID(text string) kv.MemberID {
	id, _ := strconv.ParseUint(text, 16, 64) // 0 for an empty text
	return kv.MemberID(id)
}

// Members is a list of members.
type Members struct {
	Members []Member `json:"members"`
}

// FromMembers returns the JSON form of a list of members.
func FromMembers(all []kv.Member) Members {
	out := Members{Members: make([]Member, len(all))}
	for i := range all {
		out.Members[i] = FromMember(&all[i])
	}
	return out
}

// NewMember is a member to add.
type NewMember struct {
	Name      string   `json:"name,omitempty" input:"zero"`
	PeerAddrs []string `json:"peer_addrs" doc:"HOST:PORT for other members."`
}

// MemberRef selects a member.
type MemberRef struct {
	Member string `json:"member,omitempty" input:"nonnull" doc:"The name or ID of a member."`
}

// MemberChange contains the member that a request has changed.
type MemberChange struct {
	Member Member `json:"member"`
}

// Autopilot contains the settings and the next action of the autopilot, which promotes, replaces
// and removes members.
type Autopilot struct {
	Enabled           bool     `json:"enabled"`
	Voters            int      `json:"voters" doc:"The target number of voters."`
	DeadAfterMillis   int64    `json:"dead_after_ms" doc:"How long a member may be unreachable before it is replaced."`
	RemoveAfterMillis int64    `json:"remove_after_ms,omitempty" doc:"How long a learner may be unreachable before it is removed."`
	LeaderZone        string   `json:"leader_zone,omitempty" doc:"The zone to which the leadership is transferred."`
	Leader            string   `json:"leader" doc:"The ID of the leader; empty without one."`
	Judgement         []string `json:"judgement" doc:"The next action and its reason, or the reason why it is not possible."`
}

// FromAutopilot returns the JSON form of the autopilot's status.
func FromAutopilot(a *kv.AutopilotStatus) Autopilot {
	return Autopilot{
		Enabled: a.Enabled, Voters: a.Voters, DeadAfterMillis: a.DeadAfter.Milliseconds(),
		RemoveAfterMillis: a.RemoveAfter.Milliseconds(), LeaderZone: a.LeaderZone,
		Leader: fromID(a.Leader), Judgement: append([]string{}, a.Judgement...),
	}
}

// ToAutopilot is the inverse of [FromAutopilot].
func ToAutopilot(a *Autopilot) kv.AutopilotStatus {
	return kv.AutopilotStatus{
		Autopilot: kv.Autopilot{
			Enabled: a.Enabled, Voters: a.Voters, DeadAfter: duration(a.DeadAfterMillis),
			RemoveAfter: duration(a.RemoveAfterMillis), LeaderZone: a.LeaderZone,
		},
		Leader: toID(a.Leader), Judgement: a.Judgement,
	}
}

// AutopilotChange contains new settings of the autopilot. Nil fields change nothing.
type AutopilotChange struct {
	Enabled           *bool   `json:"enabled,omitempty"`
	Voters            *int    `json:"voters,omitempty" doc:"An odd number; 0 means 3, or 5 if the cluster was formed with 5 or more members."`
	DeadAfterMillis   *int64  `json:"dead_after_ms,omitempty" input:"nonzero" doc:"How long a member may be unreachable before it is replaced."`
	RemoveAfterMillis *int64  `json:"remove_after_ms,omitempty" input:"nonzero" doc:"How long a learner may be unreachable before it is removed."`
	LeaderZone        *string `json:"leader_zone,omitempty" doc:"The zone to which the leadership is transferred; empty for none."`
}

// Apply copies the fields that c contains to a.
func (c *AutopilotChange) Apply(a *kv.Autopilot) {
	if c.Enabled != nil {
		a.Enabled = *c.Enabled
	}
	if c.Voters != nil {
		a.Voters = *c.Voters
	}
	if c.DeadAfterMillis != nil {
		a.DeadAfter = duration(*c.DeadAfterMillis)
	}
	if c.RemoveAfterMillis != nil {
		a.RemoveAfter = duration(*c.RemoveAfterMillis)
	}
	if c.LeaderZone != nil {
		a.LeaderZone = *c.LeaderZone
	}
}

// Reads contains the read settings.
type Reads struct {
	LeaderReads   bool  `json:"leader_reads" doc:"The leader serves reads at the level leader without contacting a quorum."`
	HistoryMillis int64 `json:"history_ms" doc:"The time for which old revisions can be read and watched."`
	HistoryBytes  int64 `json:"history_bytes" doc:"The maximum size of the old revisions in memory. If the current keys use more memory, their size is the limit instead."`
}

// FromReadRules returns the JSON form of the cluster's settings for reads; see [kv.ReadRules].
func FromReadRules(r kv.ReadRules) Reads {
	return Reads{LeaderReads: r.LeaderReads, HistoryMillis: r.History.Milliseconds(), HistoryBytes: r.HistoryBytes}
}

// ToReadRules is the inverse of [FromReadRules].
func ToReadRules(r Reads) kv.ReadRules {
	return kv.ReadRules{LeaderReads: r.LeaderReads, History: duration(r.HistoryMillis), HistoryBytes: r.HistoryBytes}
}

// ReadsChange is a request to change the cluster's settings for reads; see [kv.ReadRules]. Nil
// fields change nothing.
type ReadsChange struct {
	_             struct{} `doc:"The fields have the same meaning as in the schema Reads."`
	LeaderReads   *bool    `json:"leader_reads,omitempty"`
	HistoryMillis *int64   `json:"history_ms,omitempty"`
	HistoryBytes  *int64   `json:"history_bytes,omitempty"`
}

// FromReadChange returns the JSON form of a request to change the cluster's settings for reads.
func FromReadChange(c kv.ReadChange) ReadsChange {
	return ReadsChange{LeaderReads: c.LeaderReads, HistoryMillis: OptionalMillis(c.History), HistoryBytes: c.HistoryBytes}
}

// ToReadChange is the inverse of [FromReadChange].
func ToReadChange(c *ReadsChange) kv.ReadChange {
	r := kv.ReadChange{LeaderReads: c.LeaderReads, HistoryBytes: c.HistoryBytes}
	if c.HistoryMillis != nil {
		r.History = new(duration(*c.HistoryMillis))
	}
	return r
}

// OptionalMillis converts an optional duration to milliseconds. It rounds up so that a short
// duration does not become 0, which has a special meaning.
func OptionalMillis(d *time.Duration) *int64 {
	if d == nil {
		return nil
	}
	n := d.Milliseconds()
	if *d > duration(n) && *d < kv.MaxTTL { // a larger number would overflow in the server
		n++
	}
	return &n
}

// CheckMillis returns an error if *millis milliseconds would overflow a time.Duration. A nil
// pointer is valid. name is the field name for the error message.
func CheckMillis(name string, millis *int64) error {
	if millis != nil && duration(*millis).Milliseconds() != *millis {
		return kv.Errorf(kv.InvalidArgument, "invalid %s %d: the maximum is %d; nothing was done", name, *millis, kv.MaxTTL.Milliseconds())
	}
	return nil
}

func duration(millis int64) time.Duration { return time.Duration(millis) * time.Millisecond }

// LogLevel is the minimum level of a member's log output.
type LogLevel struct {
	Level string `json:"level" doc:"debug, info, warn, error, or a value between them such as info+2."`
}

// FromLogLevel returns the JSON form of a log level.
func FromLogLevel(level slog.Level) LogLevel { return LogLevel{Level: strings.ToLower(level.String())} }

// ToLogLevel is the inverse of [FromLogLevel].
func ToLogLevel(l LogLevel) (level slog.Level, err error) {
	if level.UnmarshalText([]byte(l.Level)) != nil {
		return 0, kv.Errorf(kv.InvalidArgument, "unknown log level %q: use debug, info, warn or error", l.Level)
	}
	return level, nil
}
