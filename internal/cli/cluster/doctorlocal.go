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
	unreachableAdvice = "if the connections are refused, start the members, and if that fails, " +
		"run doctor on their machines, as their user or as root for the service; " +
		"otherwise check the DNS, the routes and the firewall between this machine and the client ports; " +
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

func describeOutput(o startnote.Output) string {
	return fmt.Sprintf("on this machine, the log of %s in %s ends with: %s", o.Member, o.Source, o.Text)
}

// absenceOf returns the first current finding that a stopped member can explain, or nil. An empty
// name stands for any member.
func absenceOf(findings []kv.Finding, member string) *kv.Finding {
	for i, f := range findings {
		isAbsent := slices.Contains([]string{"member_down", "member_failed", "learner"}, f.Kind)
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

// addLastOutput adds the last output of an absent member on this machine as a detail.
func addLastOutput(ctx context.Context, findings []kv.Finding) {
	last := startnote.LastOutput(ctx, func(member string) bool { return absenceOf(findings, member) != nil })
	if last.Text == "" {
		return
	}
	f := absenceOf(findings, last.Member)
	f.Detail = describeOutput(last)
	if hasCause := f.Kind == "member_failed" || strings.HasPrefix(f.Next, failedStartAdvice); !hasCause {
		f.Next = "if the detail shows a cause, remove it; " + f.Next
	}
}

// printLastOutput replaces [addLastOutput] if no member responds. The output can contain values,
// so it is no part of the error.
func printLastOutput(ctx context.Context, w io.Writer) {
	if last := startnote.LastOutput(ctx, func(string) bool { return true }); last.Text != "" {
		fmt.Fprintln(w, "detail:", quote.OneLine(describeOutput(last)))
	}
}

// explainUnreachable adds a failed start on this machine to the error that no member responds.
func explainUnreachable(err error) error {
	if text := describeFailedStart(startnote.Latest()); text != "" {
		return kv.WithNextStep(fmt.Errorf("%w%s", err, text), failedStartAdvice+"; otherwise "+unreachableAdvice)
	}
	return kv.WithNextStep(err, unreachableAdvice)
}
