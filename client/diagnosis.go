package client

import (
	"context"
	"fmt"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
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
	if best := c.bestInformed(ctx); best != nil {
		c.current.Store(best)
	}
	d, err := sendTo(ctx, c, &wire.GetDiagnosis, "", query, wire.None{})
	if err == nil && d.Serving && len(d.Missing) == 0 { // otherwise a finding explains the silent endpoints
		i := slices.IndexFunc(d.Findings, func(f kv.Finding) bool {
			isMinor := f.Ended != 0 || f.Severity == kv.SeverityInfo
			return isMinor && !f.Symptom
		})
		if i < 0 {
			i = len(d.Findings)
		}
		d.Findings = slices.Insert(d.Findings, i, c.endpointFindings(ctx)...)
	}
	if err == nil && slices.ContainsFunc(d.Findings, isUnexplainedAbsence) {
		_, statuses, _ := c.askEndpoints(ctx) // after an error, the status has no members
		for _, s := range statuses {
			explainAbsence(d.Findings, s, statuses)
		}
	}
	return d, sinceVersion(err, "0.4.0")
}

func isUnexplainedAbsence(f kv.Finding) bool {
	return f.Kind == "member_down" && f.Ended == 0 && !f.Symptom
}

// explainAbsence adds the view of a member that answers this client, but not the other members.
// own is the status from this member, and all contains those from all endpoints.
func explainAbsence(findings []kv.Finding, own wire.Status, all []wire.Status) {
	name := ""
	for _, s := range all {
		for _, m := range s.Members {
			if s.Cluster == own.Cluster && m.ID == own.Asked && !m.Answered {
				name = m.Name
			}
		}
	}
	i := slices.IndexFunc(findings, func(f kv.Finding) bool { return isUnexplainedAbsence(f) && f.Subject == name })
	var unreached []string
	for _, m := range own.Members {
		if m.Error != "" && !m.Learner {
			unreached = append(unreached, fmt.Sprintf("%s (%.200s)", m.Name, strings.ReplaceAll(m.Error, "\n", "; ")))
		}
	}
	if i < 0 || len(unreached) == 0 {
		return
	}
	f := &findings[i]
	evidence := "; it runs and answers this client, but cannot reach " + strings.Join(unreached, " or ")
	if !strings.Contains(f.Problem, "answers this client") { // several endpoints can lead to one member
		f.Problem += evidence
	}
	if strings.HasPrefix(f.Next, "check the machine") { // other advice follows from a known cause
		f.Next = "check the routes ('ip route get'), the firewall and the link of " + name + " to the other members"
	}
}

// askEndpoints returns the status from each endpoint, or nothing if there is only one.
func (c *Client) askEndpoints(ctx context.Context) ([]*endpoint, []wire.Status, []error) {
	all := slices.DeleteFunc(slices.Clone(c.endpoints()), func(e *endpoint) bool { return e.obsolete.Load() })
	if len(all) < 2 {
		return nil, nil, nil
	}
	probe, cancel := context.WithTimeout(ctx, statusPatience)
	defer cancel()
	statuses, errs := make([]wire.Status, len(all)), make([]error, len(all))
	var group sync.WaitGroup
	for i, e := range all {
		group.Go(func() { statuses[i], errs[i] = c.statusAt(probe, e) })
	}
	group.Wait()
	return all, statuses, errs
}

// endpointFindings reports the endpoints that do not lead this client to one cluster. Failover
// hides them, and the members cannot see the path from the client.
func (c *Client) endpointFindings(ctx context.Context) (found []kv.Finding) {
	all, statuses, errs := c.askEndpoints(ctx)
	working := slices.Index(errs, nil)
	if working < 0 || ctx.Err() != nil { // the time was too short
		return nil
	}
	for i, e := range all {
		f := kv.Finding{Kind: "endpoint", Subject: e.address}
		switch {
		case errs[i] != nil:
			f.Severity = kv.SeverityInfo // other clients may not be affected
			reason := strings.TrimPrefix(errs[i].Error(), noneReached+e.label()+": ")
			f.Problem = fmt.Sprintf("all members run, but this client cannot use the endpoint %s: %s", e.label(), reason)
			f.Next = "check the firewall, proxy and certificate at this address; if no member has it, remove it from the endpoints"
		case statuses[i].Cluster != statuses[working].Cluster:
			f.Severity = kv.SeverityWarning
			f.Problem = fmt.Sprintf("the endpoints %s and %s belong to different clusters", all[working].label(), e.label())
			f.Next = "give the clients the endpoints of only one cluster; keep the data of both, because each may have received writes"
		default:
			continue
		}
		found = append(found, f)
	}
	return found
}

const statusPatience = 3 * time.Second

func (c *Client) statusAt(ctx context.Context, e *endpoint) (wire.Status, error) {
	return send(context.WithValue(ctx, onlyEndpoint{client: c}, e), c, &wire.GetStatus, wire.None{})
}

// bestInformed returns the endpoint whose member is best placed to diagnose the cluster. If the
// cluster serves requests, this is the leader. Otherwise it is the member that reaches the most
// other members. The result is nil if the client has only one endpoint, or if no endpoint responds.
func (c *Client) bestInformed(ctx context.Context) (best *endpoint) {
	ctx, cancel := context.WithTimeout(ctx, statusPatience)
	defer cancel()
	all := c.endpoints()
	if len(all) < 2 {
		return nil
	}
	scores := make([]int, len(all))
	var group sync.WaitGroup
	for i, e := range all {
		group.Go(func() {
			s, _ := c.statusAt(ctx, e) // after an error, the score is 0
			scores[i] = len(slices.DeleteFunc(s.Members, func(m wire.MemberStatus) bool { return !m.Answered }))
			isWorkingLeader := s.Health.Serving && s.Asked == s.Leader
			if isWorkingLeader {
				scores[i] = math.MaxInt
				cancel()
			}
		})
	}
	group.Wait()
	if most := slices.Max(scores); most > 0 {
		best = all[slices.Index(scores, most)]
	}
	return best
}
