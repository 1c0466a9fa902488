package cluster

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/cause"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/diagnosis/sentence"
	"github.com/concord-kv/concord/internal/diagnosis/startnote"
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

// absenceOf returns the first current finding that a stopped member can explain, or nil. An empty
// name stands for any member.
func absenceOf(findings []kv.Finding, member string) *kv.Finding {
	isConflict := func(f kv.Finding) bool { return f.Kind == kinds.ClusterConflict && f.Ended == 0 }
	if slices.ContainsFunc(findings, isConflict) {
		return nil // local evidence advises a start, which could revive the wrong cluster
	}
	for i, f := range findings {
		isAboutMember := kinds.Has(f.Kind, kinds.Local) && cmp.Or(member, f.Member) == f.Member
		canExplain := isAboutMember || f.Kind == kinds.NoMajority
		if f.Ended == 0 && canExplain {
			return &findings[i]
		}
	}
	return nil
}

// explainByFailedStart adds a failed start on this machine to the first finding that it explains.
// A start without a name can be a typo that has nothing to do with the cluster at endpoints.
func explainByFailedStart(ctx context.Context, findings []kv.Finding, n startnote.Note, endpoints []string) {
	f := absenceOf(findings, n.Member)
	if f == nil || n.Cause == "" {
		return
	}
	if n.Member != "" || n.MayServe(ctx, endpoints) {
		addFailedStart(f, n)
	}
}

// addFailedStart adds a failed start on this machine to f, which can be nil.
func addFailedStart(f *kv.Finding, n startnote.Note) {
	age := time.Since(n.Time).Round(time.Second)
	if f == nil || f.Cause == cause.FailedStart || n.Cause == "" || age > startnote.MaxAge {
		return
	}
	f.Cause = cause.FailedStart
	f.Severity = kinds.Of(f.Kind).Severity // it is not just restarting
	diagnosis.AddEvidence(f, "on this machine, %s failed to start %s ago: %s", cmp.Or(n.Member, "a member"), kv.FormatDuration(age), n.Cause)
	diagnosis.Advise(f, failedStartAdvice)
}

// addLocalEvidence adds what this machine knows to the first finding that it can explain.
func addLocalEvidence(ctx context.Context, findings []kv.Finding) {
	e := startnote.Examine(ctx, func(member string) bool { return absenceOf(findings, member) != nil })
	if e.Member == "" {
		return
	}
	f := absenceOf(findings, e.Member)
	if note := startnote.Latest(); note.MayConcern(e.Member) { // without its settings, a start has no name
		addFailedStart(f, note)
	}
	addEvidence(f, e)
}

func addEvidence(f *kv.Finding, e startnote.Evidence) {
	if e.State != "" {
		diagnosis.AddEvidence(f, "on this machine, %s", e.State)
	}
	condition := ""
	if len(e.Details) > 0 {
		f.Detail = "on this machine, " + strings.Join(e.Details, "; ")
		condition = "if the detail shows a cause, remove it; "
	}
	switch hasCause := f.Kind == kinds.MemberFailed || f.Cause == cause.FailedStart; {
	case hasCause && f.Command == "" && e.Next != "": // the commands must not appear without their condition
		diagnosis.Advise(f, f.Next+"; for the start, "+e.Next, e.Commands...)
	case hasCause:
	case e.Next != "":
		diagnosis.Advise(f, condition+e.Next, e.Commands...)
	case f.Cause == cause.Refused && f.Kind == kinds.MemberDown && condition != "":
		diagnosis.Advise(f, condition+"start "+f.Member+" again")
	}
}

// explainUnreachable adds what this machine knows to the error that no member responds. A detail
// can contain values, so it goes to details and is no part of the error.
func explainUnreachable(ctx context.Context, err error, endpoints []string, details io.Writer) error {
	f := kv.Finding{Next: unreachableAdvice}
	if note := startnote.Latest(); note.Cause != "" && note.MayServe(ctx, endpoints) {
		addFailedStart(&f, note)
	}
	addEvidence(&f, startnote.Examine(ctx, func(string) bool { return true }))
	if f.Detail != "" {
		fmt.Fprintln(details, "detail:", quote.Text(f.Detail))
	}
	return kv.WithNextStep(fmt.Errorf("%w%s", err, sentence.Problem("", f.Evidence)), replacedCaution+"; "+sentence.Next(f.Next, f.Command))
}
