package cluster

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/daemon/startnote"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

const (
	failedStartAdvice = "remove the cause of this failed start, and repeat the start"
	unreachableAdvice = "if the connections are refused, start the members unless they were removed, " +
		"and if that fails, run doctor on their machines, as their user or as root for the service; " +
		"otherwise check the DNS, the routes and the firewall between this machine and the client ports, and whether the members hang; " +
		"if the addresses have changed, use --endpoints, or 'concord login --refresh --endpoints ADDRESS'"
)

// describeFailedStart returns an addition to a message about absent members, or "".
func describeFailedStart(n startnote.Note) string {
	age := time.Since(n.Time).Round(time.Second)
	if n.Cause == "" || age > startnote.MaxAge {
		return ""
	}
	name := cmp.Or(n.Member, "a member")
	return quote.OneLine(fmt.Sprintf("; on this machine, %s failed to start %s ago: %s", name, kv.FormatDuration(age), n.Cause))
}

// absenceOf returns the first current finding that a stopped member can explain, or nil. An empty
// name stands for any member.
func absenceOf(findings []kv.Finding, member string) *kv.Finding {
	isConflict := func(f kv.Finding) bool { return f.Kind == "cluster_conflict" && f.Ended == 0 }
	if slices.ContainsFunc(findings, isConflict) {
		return nil // local evidence advises a start, which could revive the wrong cluster
	}
	for i, f := range findings {
		isAbsent := slices.Contains([]string{"member_down", "member_failed", "learner", "crash", "restarts", "unresponsive", "peer_port"}, f.Kind)
		isAboutMember := isAbsent && cmp.Or(member, f.Subject) == f.Subject
		canExplain := isAboutMember || f.Kind == "no_majority"
		if f.Ended == 0 && canExplain {
			return &findings[i]
		}
	}
	return nil
}

// addFailedStart adds a failed start on this machine to the first finding that it can explain.
func addFailedStart(findings []kv.Finding, n startnote.Note) {
	f, text := absenceOf(findings, n.Member), describeFailedStart(n)
	if f == nil || text == "" {
		return
	}
	if isReported := strings.Contains(f.Problem, "cannot start: "); !isReported {
		f.Problem += text
		f.Next = failedStartAdvice + "; otherwise " + f.Next
	}
}

// addLocalEvidence adds what this machine knows to the first finding that it can explain.
func addLocalEvidence(ctx context.Context, findings []kv.Finding) {
	e := startnote.Examine(ctx, func(member string) bool { return absenceOf(findings, member) != nil })
	if e.Member != "" {
		addEvidence(absenceOf(findings, e.Member), e)
	}
}

func addEvidence(f *kv.Finding, e startnote.Evidence) {
	if e.State != "" {
		f.Problem += "; on this machine, " + e.State
	}
	hasCause := f.Kind == "member_failed" || strings.HasPrefix(f.Next, failedStartAdvice)
	if e.Next != "" && hasCause {
		f.Next += "; for the start, " + e.Next
	} else if e.Next != "" {
		f.Next = e.Next + "; if that does not help, " + f.Next
	}
	if len(e.Details) > 0 {
		f.Detail = "on this machine, " + strings.Join(e.Details, "; ")
		if !hasCause {
			f.Next = "if the detail shows a cause, remove it; " + f.Next
		}
	}
}

// explainUnreachable adds what this machine knows to the error that no member responds. A detail
// can contain values, so it goes to details and is no part of the error.
func explainUnreachable(ctx context.Context, err error, details io.Writer) error {
	f := kv.Finding{Problem: describeFailedStart(startnote.Latest()), Next: unreachableAdvice}
	if f.Problem != "" {
		f.Next = failedStartAdvice + "; otherwise " + f.Next
	}
	addEvidence(&f, startnote.Examine(ctx, func(string) bool { return true }))
	if f.Detail != "" {
		fmt.Fprintln(details, "detail:", quote.OneLine(f.Detail))
	}
	return kv.WithNextStep(fmt.Errorf("%w%s", err, quote.OneLine(f.Problem)), replacedCaution+"; "+f.Next)
}
