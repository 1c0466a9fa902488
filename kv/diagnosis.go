package kv

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// Finding is a problem that a member has detected, as 'concord doctor' reports it. Times are in
// milliseconds since 1970.
type Finding struct {
	Kind     string `json:"kind" doc:"A constant such as disk_space."`
	Severity string `json:"severity" doc:"critical, warning or info."`
	Subject  string `json:"subject" doc:"The member, caller, service or queue; empty for the cluster."`
	Problem  string `json:"problem" doc:"What was measured."`
	Next     string `json:"next" doc:"The next step."`
	Began    int64  `json:"began_ms,omitempty" doc:"The first measurement, in milliseconds since 1970."`
	Ended    int64  `json:"ended_ms,omitempty" doc:"Missing while the problem lasts."`
	Count    int    `json:"count,omitempty" doc:"How often the problem has begun."`
	Millis   int64  `json:"duration_ms,omitempty" doc:"How long it has lasted in total; missing for events such as crashes."`
	Symptom  bool   `json:"symptom,omitempty" doc:"Its probable cause is the last finding before it that is no symptom."`
	// Key is the key prefix that the problem concerns, or empty. The subject and the details of the
	// [Finding] are hidden from callers that may not read this prefix.
	Key string `json:"key,omitempty" doc:"The prefix of a service, queue or quota."`
	// Detail is evidence that can name any key or user, or repeat the text of a program. Only root
	// receives it, and only while the problem lasts.
	Detail string `json:"detail,omitempty" doc:"Evidence that can contain names and the text of a program; only for root."`
}

// The values of [Finding.Severity].
const (
	SeverityCritical = "critical"
	SeverityWarning  = "warning"
	SeverityInfo     = "info"
)

// findingKinds lists the kinds of problems that a diagnosis can report, the most severe first. The
// words "critical", "warning" and "info" are separators: each gives the severity of the kinds
// before it. Within one severity, a cause is listed before its effects.
var findingKinds = strings.Fields(`
	lost_writes data_mismatch cluster_conflict address_taken other_secret certificate_expired address no_majority member_failed damaged
	disk_space disk_writes memory descriptors alarm peer_port unresponsive member_fault member_down crash pause link leader critical
	panic restarts clock reload certificate system_limit cpu resolver client_port disk_latency slow_link
	large_reads token_expired issuer join refusals throttled watch_lag
	dns service queue configuration backups quota memory_low disk_low history gossip_port keys duplicate_name healed learner behind
	no_report task exporter discovery elections slow_requests settings voters client_errors failed_requests abandoned_requests warning
	lost_backups deletion expired_leases conflicts waiting cut_streams load
	unused_address uncertified_address empty_start stranger copy versions token_expiring service_gone dns_port stray_requests
	schema missing_keys backups_off zones info`)

// rankOf returns the sort position of a [Finding.Kind]; the most severe kinds come first. A newer
// member can report unknown kinds, which rank as warnings.
func rankOf(kind string) int {
	if i := slices.Index(findingKinds, kind); i >= 0 {
		return i
	}
	return slices.Index(findingKinds, SeverityWarning)
}

// NewFinding returns a finding with the severity of its kind.
func NewFinding(kind, subject, problem, next string) Finding {
	rest := findingKinds[rankOf(kind):]
	i := slices.IndexFunc(rest, func(s string) bool { return s == SeverityCritical || s == SeverityWarning || s == SeverityInfo })
	return Finding{Kind: kind, Severity: rest[i], Subject: subject, Problem: problem, Next: next}
}

// String returns the problem and the next step.
func (f Finding) String() string { return strings.TrimSuffix(f.Problem+"; "+f.Next, "; ") }

// MergeFindings combines the findings that have the same Kind and Subject into one, and sorts the
// result with the most severe first. Of two findings of the same kind, the one that more members
// have reported comes first.
func MergeFindings(all []Finding) (merged []Finding) {
	index, reports := map[[2]string]int{}, map[[2]string]int{}
	id := func(f Finding) [2]string { return [2]string{f.Kind, f.Subject} }
	for _, f := range all {
		reports[id(f)]++
		if reports[id(f)] == 1 {
			index[id(f)], merged = len(merged), append(merged, f)
			continue
		}
		m := &merged[index[id(f)]]
		began := min(cmp.Or(m.Began, f.Began), cmp.Or(f.Began, m.Began))
		if m.Ended != 0 && (f.Ended == 0 || f.Ended > m.Ended) {
			*m = f
		}
		m.Began = began
	}
	// Sort likely causes directly before their effects. For example, a member's crash is listed
	// just before the finding that this member is down.
	rank := func(f Finding) int {
		for _, effect := range []string{"unresponsive", "member_fault", "member_down"} {
			if (f.Kind == "crash" || f.Kind == "pause" || f.Kind == "slow_link") && reports[[2]string{effect, f.Subject}] > 0 {
				return 2*rankOf(effect) - 1
			}
		}
		return 2 * rankOf(f.Kind)
	}
	slices.SortStableFunc(merged, func(a, b Finding) int {
		return cmp.Or(rank(a)-rank(b), rankOf(a.Kind)-rankOf(b.Kind),
			reports[id(b)]-reports[id(a)])
	})
	return merged
}

// DiagnosisRequest selects the parts of a [Diagnosis].
type DiagnosisRequest struct {
	// Since says how far the diagnosis looks into the past. The diagnosis includes the events and
	// the slow requests of this period, and the problems that have ended during it.
	Since time.Duration
	// If Keys is true, the diagnosis lists the most used keys. The members sample their requests
	// for three seconds to find them. If Files is true, the diagnosis includes the files for a bug
	// report. Collecting them also takes three seconds.
	Keys, Files bool
}

// Diagnosis describes the problems of a cluster.
type Diagnosis struct {
	Summary  string         `json:"summary" doc:"The first line of the status."`
	Serving  bool           `json:"serving"`
	Findings []Finding      `json:"findings" doc:"The worst first."`
	Missing  []string       `json:"missing_members" doc:"The members that could not be asked, each with the reason."`
	Events   []ClusterEvent `json:"events,omitempty" doc:"The oldest first."`
	Slow     []SlowRequest  `json:"slow_requests,omitempty" doc:"The oldest first."`
	Keys     []KeyUse       `json:"keys,omitempty" doc:"The most used first."`
	Files    []MemberFile   `json:"files,omitempty"`
}

// ClusterEvent is an event that one member has recorded for a [Diagnosis].
type ClusterEvent struct {
	Time   int64  `json:"time_ms" doc:"In milliseconds since 1970."`
	Member string `json:"member"`
	Text   string `json:"text"`
}

// SlowRequest describes a request that took longer than the member's threshold for slow requests.
type SlowRequest struct {
	Time    int64  `json:"time_ms" doc:"In milliseconds since 1970."`
	Member  string `json:"member"`
	Caller  string `json:"caller"`
	Address string `json:"address"`
	Method  string `json:"method"`
	Millis  int64  `json:"duration_ms"`
	Bytes   int64  `json:"bytes" doc:"The size of the response."`
}

// KeyUse counts the sampled requests of one client for one key, or for the key ranges that start at
// this key.
type KeyUse struct {
	Key       string `json:"key" doc:"In quotes, with the escapes of Go; empty if the caller may not read it."`
	Operation string `json:"operation" doc:"get, list, put or delete."`
	Caller    string `json:"caller"`
	Address   string `json:"address"`
	Requests  int64  `json:"requests"`
	Bytes     int64  `json:"bytes" doc:"The size of the values."`
}

// MemberFile is a file for a bug report.
type MemberFile struct {
	Member string `json:"member"`
	Name   string `json:"name"`
	Base64 string `json:"base64"`
}
