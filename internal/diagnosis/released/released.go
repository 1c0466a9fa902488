// Package released converts findings from and to the form of the HTTP API, in which Problem and
// Next are complete sentences. It also converts the stored findings of earlier releases. It is the
// only code that searches the sentence of a finding.
package released

import (
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/diagnosis/cause"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/diagnosis/sentence"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

// Write returns the findings with their complete sentences, and with all foreign text quoted.
func Write(all []kv.Finding) []kv.Finding {
	written := make([]kv.Finding, len(all)) // never null in JSON
	for i, f := range all {
		f.Headline = quote.Text(f.Problem)
		f.Step = quote.Text(f.Next)
		f.Problem = sentence.Problem(f.Headline, f.Evidence)
		f.Next = sentence.Next(f.Step, f.Command)
		f.Evidence = strings.Join(sentence.Lines(f.Evidence), "\n")
		f.Command = strings.Join(sentence.Lines(f.Command), "\n")
		f.Subject = quote.Text(f.Subject)
		f.Member = quote.Text(f.Member)
		f.Detail = quote.Text(f.Detail)
		written[i] = f
	}
	return written
}

// Read reverses [Write]. It also accepts the stored findings of members up to 0.6.0.
func Read(all []kv.Finding) (read []kv.Finding) {
	isCauseShown := true
	for _, f := range all {
		severity := f.Severity
		counts := Upgrade(&f)
		if !f.Symptom {
			isCauseShown = counts && f.Severity == severity
		}
		f.Symptom = f.Symptom && isCauseShown
		if counts {
			read = append(read, f)
		}
	}
	return read
}

// retired lists the kinds that guessed what a program intends.
var retired = []string{"abandoned_requests", "missing_keys", "conflicts", "cut_streams"}

// Upgrade is [Read] for one finding. It reports whether f still counts as one.
func Upgrade(f *kv.Finding) bool {
	if f.Headline != "" {
		f.Problem, f.Headline = f.Headline, ""
		f.Next, f.Step = f.Step, ""
	}
	if f.Kind == kinds.ClientErrors || f.Kind == kinds.LargeReads {
		f.Severity = kinds.Of(f.Kind).Severity
	}
	if f.Kind == kinds.ClusterConflict { // 0.5.0 records it for each member
		f.Subject = ""
	}
	if f.Member == "" && f.Command == "" && f.Subject != "members" && kinds.Has(f.Kind, kinds.OfMember) {
		f.Member, _, _ = strings.Cut(f.Subject, ":") // a file can follow the name
	}
	if f.Cause == "" && f.Evidence == "" {
		f.Cause = causeIn(f)
	}
	isHeldLock := f.Kind == kinds.Waiting && strings.HasPrefix(f.Problem, "the lock ")
	// 0.6.0 puts the name of a service into a command, where it can act as more than a name.
	isService := f.Kind == kinds.Service || f.Kind == kinds.ServiceGone
	if isService && f.Command == "" && strings.Contains(f.Next, "concord ") {
		f.Next = kinds.Of(f.Kind).Action
	}
	return !isHeldLock && !slices.Contains(retired, f.Kind)
}

func causeIn(f *kv.Finding) string {
	says := func(kind, words string) bool { return f.Kind == kind && strings.Contains(f.Problem, words) }
	switch {
	case says(kinds.MemberFailed, cause.FailedStartPrefix):
		return cause.FailedStart
	case says(kinds.Leader, "was started without their addresses"):
		return cause.NoPeers
	case f.Kind == kinds.NoMajority && strings.HasPrefix(f.Next, "if they run"):
		return cause.CutOff
	case f.Kind == kinds.MemberDown, f.Kind == kinds.ClientPort:
		return cause.OfConnection(f.Problem, f.Member).Cause
	}
	return ""
}
