package client

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/api/clockdiff"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/cause"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/diagnosis/released"
	"github.com/concord-kv/concord/internal/diagnosis/sentence"
	"github.com/concord-kv/concord/kv"
)

// Diagnose returns the problems of the cluster. It requires the [kv.ReadTelemetry] right, and works
// without a quorum. One member collects the data from all others, so Diagnose prefers the member
// that can reach the most peers.
func (c *Client) Diagnose(ctx context.Context, r kv.DiagnosisRequest) (kv.Diagnosis, error) {
	query := url.Values{"keys": {strconv.FormatBool(r.Keys)}, "files": {strconv.FormatBool(r.Files)}}
	if r.Since > 0 {
		query.Set("since", r.Since.String())
	}
	views := c.askEndpoints(ctx)
	best := bestInformed(views)
	if best.endpoint != nil {
		c.current.Store(best.endpoint)
	}
	measured, clocks := clockdiff.Measure(ctx)
	d, err := sendTo(measured, c, &wire.GetDiagnosis, "", query, wire.None{})
	if err != nil {
		return d, err
	}
	d.Findings = released.Read(d.Findings)
	own := clockFindings(clocks)
	if d.Serving && len(d.Missing) == 0 { // otherwise a finding explains the silent endpoints
		own = append(own, endpointFindings(views)...)
	}
	for _, v := range views {
		own = append(own, explainOtherProcess(d.Findings, best.status, v)...)
	}
	for _, f := range own {
		d.Findings = insertFinding(d.Findings, f)
	}
	c.askAbsentMembers(ctx, d.Findings, best.status, views)
	d.Findings = released.Write(d.Findings)
	return d, nil
}

// insertFinding puts a finding of this client after the current problems of the cluster. A warning
// precedes refused clients, because it shows that the endpoint is at fault.
func insertFinding(all []kv.Finding, own kv.Finding) []kv.Finding {
	i := slices.IndexFunc(all, func(f kv.Finding) bool {
		isEffect := f.Kind == kinds.Refusals && own.Severity == kv.SeverityWarning
		isMinor := f.Ended != 0 || f.Severity == kv.SeverityInfo || isEffect
		return isMinor && !f.Symptom
	})
	if i < 0 {
		i = len(all)
	}
	return slices.Insert(all, i, own)
}

// clockFindings reports a member's clock that differs from the local one. The members cannot notice
// that all their clocks are wrong. The severity is info, because the local one may be.
func clockFindings(clocks *clockdiff.Difference) []kv.Finding {
	const tolerance = 10 * time.Second
	if clocks.Ahead().Abs() < tolerance {
		return nil
	}
	const next = "synchronize the clocks of the members and of this machine with NTP"
	return []kv.Finding{kv.NewFinding(kinds.CallerClock, "", clocks.String(), next)}
}

// askAbsentMembers completes the findings about members that answer this client, but not the member
// that has sent the findings and the status.
func (c *Client) askAbsentMembers(ctx context.Context, findings []kv.Finding, status wire.Status, views []endpointView) {
	ctx, cancel := context.WithTimeout(ctx, statusPatience)
	defer cancel()
	for _, m := range status.Members {
		view := slices.IndexFunc(views, func(v endpointView) bool { return v.status.Cluster == status.Cluster && v.status.Asked == m.ID })
		if m.Answered || view < 0 {
			continue
		}
		dropFailedStart(findings, m)
		i := slices.IndexFunc(findings, func(f kv.Finding) bool { return reportsAbsence(f, m.Name) })
		if i < 0 {
			continue
		}
		own, _ := send(c.onlyAt(ctx, views[view].endpoint), c, &wire.GetDiagnosis, wire.None{}) // the status remains after an error
		explainAbsence(&findings[i], m.Name, views[view].status, released.Read(own.Findings))
	}
}

// dropFailedStart corrects the findings about a member that runs again. The others keep its failed
// start until they hear from it.
func dropFailedStart(findings []kv.Finding, m wire.MemberStatus) {
	for i := range findings {
		f := &findings[i]
		if f.Cause == cause.FailedStart && f.Member == m.Name && f.Ended == 0 {
			f.Kind = kinds.MemberDown
			f.Cause = cause.Isolated
			f.Problem = m.Name + " does not respond to the other members"
			diagnosis.Advise(f, "check the link of "+m.Name)
		}
	}
}

// explainOtherProcess completes the finding about an absent member whose endpoint is starting,
// or serves another cluster. It returns a new finding for any other endpoint that is starting.
func explainOtherProcess(findings []kv.Finding, status wire.Status, v endpointView) []kv.Finding {
	i := slices.IndexFunc(findings, func(f kv.Finding) bool {
		return slices.ContainsFunc(status.Members, func(m wire.MemberStatus) bool {
			return !m.Answered && advertises(m, v.endpoint.target) && reportsAbsence(f, m.Name)
		})
	})
	process, reason := "the process at "+v.endpoint.label(), startingReason(v.err)
	switch {
	case reason != "" && i < 0:
		f := kv.NewFinding(kinds.Endpoint, v.endpoint.address, process+" is still starting: "+reason, "wait, or correct this cause")
		f.Severity = kv.SeverityWarning
		return []kv.Finding{f}
	case reason != "":
		reason, _, _ = strings.Cut(reason, "; ") // its advice does not know the state of the cluster
		diagnosis.AddEvidence(&findings[i], "%s is still starting: %s", process, reason)
	case i >= 0 && v.err == nil && v.status.Cluster != status.Cluster:
		diagnosis.AddEvidence(&findings[i], "%s serves as another cluster", process)
	}
	return nil
}

func reportsAbsence(f kv.Finding, member string) bool {
	if f.Ended != 0 || f.Symptom {
		return false
	}
	isAboutMember := f.Member == member && kinds.Has(f.Kind, kinds.Silent)
	return isAboutMember || f.Kind == kinds.NoMajority
}

// explainAbsence adds what an absent member says about itself: its status, and its own findings.
func explainAbsence(f *kv.Finding, member string, status wire.Status, own []kv.Finding) {
	reason := slices.IndexFunc(own, func(o kv.Finding) bool {
		isolates := kinds.Has(o.Kind, kinds.Isolates) && f.Kind != kinds.NoMajority
		return (isolates || o.Cause == cause.NoPeers) && o.Member == member && o.Ended == 0
	})
	var unreached []string
	causes := []string{f.Cause}
	for _, m := range status.Members {
		if m.Error != "" && !m.Learner {
			unreached = append(unreached, fmt.Sprintf("%s (%.200s)", m.Name, strings.ReplaceAll(m.Error, "\n", "; ")))
			causes = append(causes, cause.OfConnection(m.Error, m.Name).Cause)
		}
	}
	runs := member + " runs and answers this client"
	switch {
	case reason >= 0:
		diagnosis.AddEvidence(f, "%s: %s", runs, sentence.Problem(own[reason].Problem, own[reason].Evidence))
		if own[reason].Kind != f.Kind {
			diagnosis.Advise(f, own[reason].Next, own[reason].Command)
		}
	case f.Kind == kinds.NoMajority && len(unreached) > 0:
		diagnosis.AddEvidence(f, "%s, but cannot reach %s", runs, unreached[0])
		if f.Cause == cause.CutOff {
			diagnosis.Advise(f, "check the routes, firewalls and peer certificates between the members that run")
		}
	case f.Kind == kinds.NoMajority:
		diagnosis.AddEvidence(f, "%s", runs)
	case f.Kind == kinds.MemberDown && len(unreached) > 0:
		diagnosis.AddEvidence(f, "%s, but cannot reach %s", runs, strings.Join(unreached, " or "))
		diagnosis.Advise(f, isolationAdvice(member, causes))
	}
	if f.Kind == kinds.MemberDown {
		f.Cause = cause.Isolated
	}
}

// isolationAdvice returns the advice for a running member. causes has those of both sides.
func isolationAdvice(member string, causes []string) string {
	network := "check the routes ('ip route get'), the firewall and the link of " + member + " to the other members; " +
		"also check their firewalls, any tunnel or IPsec policy, and that no other machine has its address"
	switch {
	case slices.Contains(causes, cause.Credentials):
		return "compare the peer certificate, the peer CA file, the secret and the clock of " + member + " with those of the others; " +
			"if they are right, check what answers at the peer addresses, and " + network
	case slices.Contains(causes, cause.Lookup):
		return "correct the DNS record or the name server in the error; otherwise " + network
	}
	return network
}
