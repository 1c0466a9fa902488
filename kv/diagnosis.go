package kv

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/diagnosis/sentence"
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
	// Member is the name of the member that has the problem, or empty.
	Member string `json:"member,omitempty" doc:"The member that has the problem."`
	// Cause tells findings of one kind apart, or is empty. A release can add causes.
	Cause string `json:"cause,omitempty" doc:"A constant that refines the kind, such as failed_start."`
	// Evidence and Command have one item per line. The commands carry out the end of Next.
	Evidence string `json:"evidence,omitempty" doc:"Further measurements, one per line."`
	Command  string `json:"command,omitempty" doc:"The shell commands for the end of the next step, one per line."`
	// If Headline is set, Problem includes the evidence, and Next the commands. Headline and Step
	// are the same texts without them. Findings that 0.6.0 has stored have neither.
	Headline string `json:"headline,omitempty" doc:"The problem without the evidence."`
	Step     string `json:"step,omitempty" doc:"The next step without the commands."`
}

// The values of [Finding.Severity].
const (
	SeverityCritical = kinds.Critical
	SeverityWarning  = kinds.Warning
	SeverityInfo     = kinds.Info
)

func rankOf(kind string) int { return kinds.Of(kind).Rank }

// NewFinding returns a finding with the severity of its kind.
func NewFinding(kind, subject, problem, next string) Finding {
	f := Finding{Kind: kind, Severity: kinds.Of(kind).Severity, Subject: subject, Problem: problem, Next: next}
	if kinds.Has(kind, kinds.OfMember) {
		f.Member = subject
	}
	return f
}

// String returns the problem with its evidence, and the next step with its commands, on one line.
func (f Finding) String() string {
	f = withSentences([]Finding{f})[0]
	return strings.TrimSuffix(f.Problem+"; "+f.Next, "; ")
}

// withSentences includes the evidence in Problem, and the commands in Next.
func withSentences(all []Finding) []Finding {
	for i := range all {
		f := &all[i]
		if f.Headline == "" {
			f.Headline, f.Step = f.Problem, f.Next
			f.Problem = sentence.Problem(f.Headline, f.Evidence)
			f.Next = sentence.Next(f.Step, f.Command)
		}
	}
	return all
}

// MergeFindings combines the findings that have the same Kind and Subject into one, and sorts the
// result with the most severe first. Of two findings of the same kind, the one that more members
// have reported comes first. The errors of a client remain one finding for each [Finding.Cause].
func MergeFindings(all []Finding) (merged []Finding) {
	index, reports := map[kinds.ID]int{}, map[kinds.ID]int{}
	id := func(f Finding) kinds.ID { return kinds.IDOf(f.Kind, f.Subject, f.Cause) }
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
		isPassing := f.Kind == kinds.Crash || f.Kind == kinds.Pause || f.Kind == kinds.SlowLink
		for _, effect := range []string{kinds.Unresponsive, kinds.MemberFault, kinds.MemberDown} {
			if isPassing && reports[kinds.IDOf(effect, f.Subject, "")] > 0 {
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
