// Package adminapi implements the routes of Concord's HTTP API that manage a cluster and
// its access tokens. They use JSON with names in snake_case and hexadecimal IDs.
package adminapi

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/kv"
)

// api serves the routes of a cluster.
type api struct {
	cluster kv.Cluster
	caps    kv.Capabilities
}

// Routes returns the routes that read and manage a cluster. If caps lacks the capability that a
// route needs, this route returns an error with the code [kv.Unsupported].
func Routes(c kv.Cluster, caps kv.Capabilities) []httpapi.Route {
	a := &api{c, caps}
	return []httpapi.Route{
		route(http.MethodGet, "/v1/cluster/status", kv.AnyUser, httpapi.JSON(a.status)),
		route(http.MethodGet, "/v1/cluster/members", kv.AnyUser, httpapi.JSON(a.members)),
		route(http.MethodGet, "/v1/cluster/autopilot", kv.AnyUser, httpapi.JSON(a.autopilot)),
		route(http.MethodPut, "/v1/cluster/autopilot", kv.ManageCluster, httpapi.JSON(a.setAutopilot)),
		route(http.MethodGet, "/v1/cluster/reads", kv.AnyUser, httpapi.JSON(a.reads)),
		route(http.MethodPut, "/v1/cluster/reads", kv.ManageCluster, httpapi.JSON(a.setReads)),
		route(http.MethodPost, "/v1/cluster/add", kv.ManageCluster, httpapi.JSON(a.add)),
		route(http.MethodPost, "/v1/cluster/promote", kv.ManageCluster, httpapi.JSON(a.promote)),
		route(http.MethodPost, "/v1/cluster/remove", kv.ManageCluster, httpapi.JSON(a.remove)),
		route(http.MethodPost, "/v1/cluster/move-leader", kv.ManageCluster, httpapi.JSON(a.moveLeader)),
		route(http.MethodPost, "/v1/cluster/leave", kv.ManageCluster, httpapi.JSON(a.leave)),
	}
}

// route returns a route of the first release.
func route(method, path string, right kv.Right, serve httpapi.Handler) httpapi.Route {
	return httpapi.Route{Method: method, Path: path, Right: right, Serve: serve, Lenient: true}
}

// hex returns n in hexadecimal, as IDs are written.
func hex(n uint64) string { return strconv.FormatUint(n, 16) }

// noBody is a request without fields.
type noBody struct{}

func supported[T any](capability T) (T, error) {
	if any(capability) == nil {
		return capability, kv.WithNextStep(kv.ErrUnsupported, "the program that runs this member does not support it")
	}
	return capability, nil
}

func (a *api) status(ctx context.Context, _ *noBody) (s Status, err error) {
	overseer, err := supported(a.caps.ClusterAdmin)
	if err != nil {
		return s, err
	}
	o, err := overseer.Overview(ctx)
	if err != nil {
		return s, err
	}
	return fromOverview(&o), nil
}

func (a *api) members(ctx context.Context, _ *noBody) (Members, error) {
	all, err := a.cluster.Members(ctx)
	out := Members{[]Member{}}
	for i := range all {
		out.Members = append(out.Members, fromMember(&all[i]))
	}
	return out, err
}

func (a *api) autopilot(ctx context.Context, _ *noBody) (out Autopilot, err error) {
	p, err := supported(a.caps.Autopilot)
	if err != nil {
		return out, err
	}
	s, err := p.Autopilot(ctx)
	if err != nil {
		return out, err
	}
	return fromAutopilot(&s), nil
}

func (a *api) setAutopilot(ctx context.Context, c *AutopilotChange) (out Autopilot, err error) {
	p, err := supported(a.caps.Autopilot)
	if err != nil {
		return out, err
	}
	s, err := p.Autopilot(ctx)
	if err != nil {
		return out, err
	}
	c.apply(&s.Autopilot)
	if err := p.SetAutopilot(ctx, s.Autopilot); err != nil {
		return out, err
	}
	return a.autopilot(ctx, nil)
}

func (a *api) add(ctx context.Context, p *NewMember) (MemberChange, error) {
	if len(p.PeerAddrs) == 0 {
		return MemberChange{}, kv.Errorf(kv.InvalidArgument, "peer_addrs is empty: set at least one HOST:PORT")
	}
	for _, addr := range p.PeerAddrs {
		if !isAddr(addr) {
			return MemberChange{}, kv.Errorf(kv.InvalidArgument, "invalid peer address %q: must be HOST:PORT, such as 10.0.0.4:2380", addr)
		}
	}
	// Add the member as a learner. As a voter, it would count as failed until it has started.
	m, err := a.cluster.AddMember(ctx, kv.Member{Name: p.Name, PeerAddrs: p.PeerAddrs, Learner: true})
	return MemberChange{fromMember(&m)}, err
}

func isAddr(addr string) bool {
	host, port, ok := cutPort(addr)
	n, err := strconv.ParseUint(port, 10, 16)
	return ok && err == nil && n > 0 && host != "" && !strings.ContainsAny(host, "/ ,=")
}

func cutPort(addr string) (host, port string, ok bool) {
	at := strings.LastIndexByte(addr, ':')
	if at < 0 {
		return "", "", false
	}
	host, port = addr[:at], addr[at+1:]
	bracketed := strings.HasPrefix(host, "[") && strings.HasSuffix(host, "]")
	return host, port, bracketed || !strings.Contains(host, ":")
}

func (a *api) promote(ctx context.Context, which *MemberRef) (MemberChange, error) {
	m, err := a.find(ctx, which.Member)
	if err != nil {
		return MemberChange{}, err
	}
	if err := a.cluster.PromoteMember(ctx, m.ID); err != nil {
		return MemberChange{}, err
	}
	m.Learner = false
	return MemberChange{fromMember(&m)}, nil
}

func (a *api) remove(ctx context.Context, which *MemberRef) (MemberChange, error) {
	m, err := a.find(ctx, which.Member)
	if err != nil {
		return MemberChange{}, err
	}
	return MemberChange{fromMember(&m)}, kv.Retire(ctx, a.cluster, m.ID)
}

func (a *api) checkSeveralVoters(ctx context.Context) error {
	all, err := a.cluster.Members(ctx)
	if voters := slices.DeleteFunc(slices.Clone(all), func(m kv.Member) bool { return m.Learner }); err == nil && len(voters) == 1 {
		err = kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "the cluster has no other voter that could be the leader"), "add members, or promote a learner")
	}
	return err
}

func (a *api) moveLeader(ctx context.Context, which *MemberRef) (MemberChange, error) {
	var to kv.Member
	if which.Member != "" {
		var err error
		if to, err = a.find(ctx, which.Member); err != nil {
			return MemberChange{}, err
		}
		if to.Learner {
			return MemberChange{}, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "%s is a learner and cannot be the leader", which.Member), "promote it first, or choose a voter")
		}
	} else if err := a.checkSeveralVoters(ctx); err != nil {
		return MemberChange{}, err
	}
	if err := a.cluster.MoveLeader(ctx, to.ID); err != nil {
		return MemberChange{}, err
	}
	if leader := a.cluster.Status().Leader; leader != 0 { // 0 if the leader has changed again
		var err error
		if to, err = a.find(ctx, leader.String()); err != nil {
			return MemberChange{}, err
		}
	}
	return MemberChange{fromMember(&to)}, nil
}

func (a *api) leave(ctx context.Context, which *MemberRef) (MemberChange, error) {
	overseer, err := supported(a.caps.ClusterAdmin)
	if err != nil {
		return MemberChange{}, err
	}
	self := a.cluster.Status().Member
	m, err := a.find(ctx, self.String())
	if err != nil {
		return MemberChange{}, err
	}
	if which.Member != "" && which.Member != m.Name && which.Member != self.String() {
		return MemberChange{}, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "this member is %s (%v), not %s; nothing was done", m.Name, self, which.Member), "send the request to the member that should leave")
	}
	return MemberChange{fromMember(&m)}, overseer.Leave(ctx)
}

// find returns the member with a name or ID.
func (a *api) find(ctx context.Context, text string) (found kv.Member, err error) {
	if text == "" {
		return found, kv.Errorf(kv.InvalidArgument, "missing member: set the name or ID of a member")
	}
	all, err := a.cluster.Members(ctx)
	if err != nil {
		return found, err
	}
	var ids []string
	for _, m := range all {
		if m.ID.String() == strings.ToLower(text) {
			return m, nil
		}
		if m.Name == text {
			found = m
			ids = append(ids, m.ID.String())
		}
	}
	switch len(ids) {
	case 0:
		return found, fmt.Errorf("%w: %s", kv.ErrMemberNotFound, text)
	case 1:
		return found, nil
	}
	return kv.Member{}, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "%d members have the name %s", len(ids), text), "use one of the IDs "+strings.Join(ids, ", "))
}

func (a *api) reads(ctx context.Context, _ *noBody) (out Reads, err error) {
	p, err := supported(a.caps.ReadSettings)
	if err != nil {
		return out, err
	}
	r, err := p.ReadRules(ctx)
	return Reads{LeaderReads: r.LeaderReads, HistoryMillis: r.History.Milliseconds(), HistoryBytes: r.HistoryBytes}, err
}

func (a *api) setReads(ctx context.Context, c *ReadsChange) (out Reads, err error) {
	p, err := supported(a.caps.ReadSettings)
	if err != nil {
		return out, err
	}
	if err := p.ChangeReadRules(ctx, c.rules()); err != nil {
		return out, err
	}
	return a.reads(ctx, nil)
}
