package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/kv"
)

// endpointView is the status from one endpoint, which is empty after an error.
type endpointView struct {
	endpoint *endpoint
	status   wire.Status
	err      error
}

const statusPatience = 3 * time.Second

func (c *Client) onlyAt(ctx context.Context, e *endpoint) context.Context {
	return context.WithValue(ctx, onlyEndpoint{client: c}, e)
}

// askEndpoints returns the view from each endpoint, or nothing if there is only one. It takes at
// most half of the time of ctx, and omits the endpoints that got too little time for that reason.
func (c *Client) askEndpoints(ctx context.Context) []endpointView {
	all := slices.DeleteFunc(slices.Clone(c.endpoints()), func(e *endpoint) bool { return e.obsolete.Load() })
	if len(all) < 2 {
		return nil
	}
	patience := statusPatience
	if deadline, ok := ctx.Deadline(); ok {
		patience = min(patience, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	views := make([]endpointView, len(all))
	var group sync.WaitGroup
	for i, e := range all {
		group.Go(func() {
			status, err := send(c.onlyAt(ctx, e), c, &wire.GetStatus, wire.None{})
			if ctx.Err() == nil || patience == statusPatience {
				views[i] = endpointView{endpoint: e, status: status, err: err}
			}
		})
	}
	group.Wait()
	return slices.DeleteFunc(views, func(v endpointView) bool { return v.endpoint == nil })
}

// bestInformed returns the view of the member that is best placed to diagnose the cluster, or the
// zero value if none has responded.
func bestInformed(views []endpointView) (best endpointView) {
	for _, v := range views {
		if v.err == nil && slices.Compare(knowledge(v.status), knowledge(best.status)) > 0 {
			best = v
		}
	}
	return best
}

// knowledge rates the member that has sent s, with the most important figure first. A leader that
// cannot call the others knows less than a follower that can.
func knowledge(s wire.Status) []int {
	var hearsLeader, answers, leads int
	if s.Health.Serving && !s.Health.Unknown {
		hearsLeader = 1
	}
	for _, m := range s.Members {
		if m.Answered {
			answers++
		}
	}
	if s.Health.Serving && s.Asked == s.Leader {
		leads = 1
	}
	return []int{hearsLeader, answers, leads}
}

// endpointFindings reports the endpoints that do not lead this client to one cluster. Failover
// hides them, and the members cannot see the path from the client.
func endpointFindings(views []endpointView) (found []kv.Finding) {
	i := slices.IndexFunc(views, func(v endpointView) bool { return v.err == nil })
	if i < 0 {
		return nil
	}
	working := views[i]
	for _, v := range views {
		f := kv.NewFinding(kinds.Endpoint, v.endpoint.address, "", "")
		switch label := v.endpoint.label(); {
		case startingReason(v.err) != "": // see explainOtherProcess
			continue
		case v.err != nil:
			reason := strings.TrimPrefix(v.err.Error(), noneReached+label+": ")
			f.Problem = fmt.Sprintf("all members run, but this client cannot use the endpoint %s", label)
			diagnosis.AddEvidence(&f, "%s", reason)
			explainUnlisted(&f, v.endpoint.target, working.status)
			f.Severity, f.Next = judgeEndpoint(v.err)
		case v.status.Cluster != working.status.Cluster:
			f.Severity = kv.SeverityWarning
			f.Problem = fmt.Sprintf("the endpoints %s and %s belong to different clusters", working.endpoint.label(), label)
			f.Next = "give the clients the endpoints of only one cluster; keep the data of both, because each may have received writes"
		default:
			continue
		}
		found = append(found, f)
	}
	return found
}

func advertises(m wire.MemberStatus, addr string) bool {
	return slices.ContainsFunc(m.ClientAddrs, func(listed string) bool { return listed == addr || strings.HasSuffix(listed, "//"+addr) })
}

// explainUnlisted adds the addresses of the voters if no member advertises addr.
func explainUnlisted(f *kv.Finding, addr string, s wire.Status) {
	var voters []string
	for _, m := range s.Members {
		if advertises(m, addr) {
			return
		}
		if !m.Learner && len(m.ClientAddrs) > 0 {
			voters = append(voters, m.Name+" is at "+m.ClientAddrs[0])
		}
	}
	if len(voters) > 0 {
		diagnosis.AddEvidence(f, "no member advertises this address: %s", strings.Join(voters, ", "))
	}
}

// judgeEndpoint rates the error of one endpoint while another one works. A server that answers
// differently affects all clients, but a missing connection may affect only this one.
func judgeEndpoint(err error) (severity, next string) {
	const otherwise = "; if no member has this address, remove it from the endpoints"
	reason, _ := errors.AsType[ConnectFailure](err)
	if isInvalidCertificate(err) {
		reason = ErrServerCertUntrusted
	}
	switch reason {
	case ErrServerCertUntrusted, ErrServerCertExpired, ErrServerCertName:
		return kv.SeverityWarning, "give this member a current certificate for this address from the CA of the others, " +
			"with its intermediate certificates; if it has one, a proxy on the way replaces it" + otherwise
	case ErrTLSRequired, ErrNoTLS, ErrClientCertRequired, ErrClientCertUntrusted, ErrClientCertExpired, ErrClientCertRejected:
		return kv.SeverityWarning, "give this member the TLS settings and the client CA of the others" + otherwise
	}
	if code := kv.CodeOf(err); code == kv.Unauthenticated || code == kv.PermissionDenied {
		return kv.SeverityWarning, "another endpoint accepts the same credentials: " +
			"compare the cluster, the settings and the clocks of both" + otherwise
	}
	return kv.SeverityInfo, "check the DNS record, the route, the firewall and the proxy for this address" + otherwise
}
