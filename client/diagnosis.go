package client

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/api/wire"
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
	var date string
	sent := time.Now()
	d, err := sendTo(context.WithValue(ctx, responseDate{}, &date), c, &wire.GetDiagnosis, "", query, wire.None{})
	if err != nil {
		return d, sinceVersion(err, "0.4.0")
	}
	own := clockFindings(date, sent, time.Now())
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
	return d, nil
}

// insertFinding puts a finding of this client after the current problems of the cluster. A warning
// precedes refused clients, because it shows that the endpoint is at fault.
func insertFinding(all []kv.Finding, own kv.Finding) []kv.Finding {
	i := slices.IndexFunc(all, func(f kv.Finding) bool {
		isEffect := f.Kind == "refusals" && own.Severity == kv.SeverityWarning
		isMinor := f.Ended != 0 || f.Severity == kv.SeverityInfo || isEffect
		return isMinor && !f.Symptom
	})
	if i < 0 {
		i = len(all)
	}
	return slices.Insert(all, i, own)
}

// clockFindings compares the header Date of a response with the local clock. The members cannot
// notice that all their clocks are wrong. The severity is info, because the local one may be.
func clockFindings(date string, sent, received time.Time) []kv.Finding {
	const tolerance = 10 * time.Second
	theirs, err := http.ParseTime(date)
	offset, direction := theirs.Sub(received), "ahead of"
	if offset < 0 {
		offset, direction = sent.Sub(theirs), "behind"
	}
	if err != nil || offset < tolerance {
		return nil
	}
	return []kv.Finding{{
		Kind: "caller_clock", Severity: kv.SeverityInfo,
		Problem: fmt.Sprintf("the clock of the answering member is %s %s that of this client", kv.FormatDuration(offset), direction),
		Next:    "synchronize the clocks of the members and of this machine with NTP",
	}}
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
		explainAbsence(&findings[i], m.Name, views[view].status, own.Findings)
	}
}

// dropFailedStart corrects the findings about a member that runs again. The others keep its failed
// start until they hear from it.
func dropFailedStart(findings []kv.Finding, m wire.MemberStatus) {
	for i := range findings {
		f := &findings[i]
		isFailedStart := f.Kind == "member_failed" && strings.Contains(f.Problem, "cannot start: ")
		if isFailedStart && f.Subject == m.Name && f.Ended == 0 {
			f.Kind = "member_down"
			f.Problem = m.Name + " does not respond to the other members"
			f.Next = "check the link of " + m.Name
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
		return []kv.Finding{kv.NewFinding("endpoint", v.endpoint.address, process+" is still starting: "+reason, "wait, or correct this cause")}
	case reason != "":
		reason, _, _ = strings.Cut(reason, "; ") // its advice does not know the state of the cluster
		findings[i].Problem += "; " + process + " is still starting: " + reason
	case i >= 0 && v.err == nil && v.status.Cluster != status.Cluster:
		findings[i].Problem += "; " + process + " serves as another cluster"
	}
	return nil
}

func reportsAbsence(f kv.Finding, member string) bool {
	if f.Ended != 0 || f.Symptom {
		return false
	}
	kinds := []string{"member_down", "member_fault", "no_report", "unresponsive", "peer_port", "other_secret"}
	isAboutMember := f.Subject == member && slices.Contains(kinds, f.Kind)
	return isAboutMember || f.Kind == "no_majority"
}

// explainAbsence adds what an absent member says about itself: its status, and its own findings.
func explainAbsence(f *kv.Finding, member string, status wire.Status, own []kv.Finding) {
	lacksPeers := func(o kv.Finding) bool {
		return o.Ended == 0 && strings.Contains(o.Problem, "was started without their addresses")
	}
	cause := slices.IndexFunc(own, func(o kv.Finding) bool {
		subject, _, _ := strings.Cut(o.Subject, ":") // a file can follow the name
		canIsolate := slices.Contains([]string{"address", "certificate_expired", "descriptors", "system_limit", "peer_port"}, o.Kind)
		isCause := canIsolate || lacksPeers(o)
		return isCause && subject == member && o.Ended == 0
	})
	var unreached []string
	for _, m := range status.Members {
		if m.Error != "" && !m.Learner {
			unreached = append(unreached, fmt.Sprintf("%s (%.200s)", m.Name, strings.ReplaceAll(m.Error, "\n", "; ")))
		}
	}
	runs := "; " + member + " runs and answers this client"
	switch {
	case f.Kind == "no_majority" && !slices.ContainsFunc(own, lacksPeers):
		const links = "check the routes, firewalls and peer certificates between the members that run; "
		f.Problem += runs
		if len(unreached) > 0 && !strings.Contains(f.Next, links) { // one example keeps the message short
			f.Problem += ", but cannot reach " + unreached[0]
			f.Next = strings.Replace(f.Next, "otherwise ", links+"otherwise ", 1)
		}
	case cause >= 0:
		f.Problem += runs + ": " + own[cause].Problem
		if own[cause].Kind != f.Kind {
			f.Next = own[cause].Next + "; otherwise " + f.Next
		}
	case f.Kind == "member_down" && len(unreached) > 0:
		f.Problem += runs + ", but cannot reach " + strings.Join(unreached, " or ")
		f.Next = isolationAdvice(member, f.Problem)
	}
}

// isolationAdvice returns the advice for a running member. evidence has the errors of both sides.
func isolationAdvice(member, evidence string) string {
	network := "check the routes ('ip route get'), the firewall and the link of " + member + " to the other members; " +
		"also check their firewalls, any tunnel or IPsec policy, and that no other machine has its address"
	switch {
	case strings.Contains(evidence, "certificate"), strings.Contains(evidence, "TLS"), strings.Contains(evidence, "another secret"):
		return "compare the peer certificate, the peer CA file, the secret and the clock of " + member + " with those of the others; " +
			"if they are right, check what answers at the peer addresses, and " + network
	case strings.Contains(evidence, "lookup "):
		return "correct the DNS record or the name server in the error; otherwise " + network
	}
	return network + ", unless the errors name another cause"
}
