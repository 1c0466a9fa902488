// Package adminapi implements the HTTP routes that manage a cluster and its access tokens, and
// those with which a machine joins the cluster. The routes are declared in package wire.
package adminapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// api serves the routes of a cluster.
type api struct {
	cluster kv.Cluster
	caps    kv.Capabilities
}

// Routes returns the routes that manage a cluster and its access tokens. If caps lacks the
// capability that a route needs, this route returns an error with the code [kv.Unsupported].
func Routes(c kv.Cluster, caps kv.Capabilities) []httpapi.Route {
	a := &api{c, caps}
	return []httpapi.Route{
		httpapi.Bind(&wire.GetStatus, a.status),
		httpapi.Bind(&wire.GetMembers, a.members),
		httpapi.Bind(&wire.GetAutopilot, a.autopilot),
		httpapi.Bind(&wire.ChangeAutopilot, a.setAutopilot),
		httpapi.Bind(&wire.GetReads, a.reads),
		httpapi.Bind(&wire.ChangeReads, a.setReads),
		httpapi.Bind(&wire.ListCallers, a.callers),
		httpapi.Bind(&wire.GetLeaseRules, a.leaseRules),
		httpapi.Bind(&wire.ChangeLeaseRules, a.changeLeaseRules),
		httpapi.Bind(&wire.GetLevel, a.level),
		httpapi.Bind(&wire.RaiseLevel, a.raiseLevel),
		httpapi.Bind(&wire.GetQuotas, a.quotas),
		httpapi.Bind(&wire.SetQuota, a.setQuota),
		httpapi.BindRequest(&wire.RemoveQuota, removeRule(caps.Quotas, kv.QuotaAdmin.RemoveQuota)),
		httpapi.BindRequest(&wire.GetSchemas, a.schemas),
		httpapi.Bind(&wire.SetSchema, a.setSchema),
		httpapi.BindRequest(&wire.RemoveSchema, removeRule(caps.Schemas, kv.SchemaAdmin.RemoveSchema)),
		httpapi.Bind(&wire.CheckWrites, a.checkWrites),
		httpapi.Bind(&wire.AddMember, a.add),
		httpapi.Bind(&wire.PromoteMember, a.promote),
		httpapi.Bind(&wire.DemoteMember, a.demote),
		httpapi.Bind(&wire.RemoveMember, a.remove),
		httpapi.Bind(&wire.MoveLeader, a.moveLeader),
		httpapi.Bind(&wire.Leave, a.leave),
		httpapi.Bind(&wire.ClearAlarm, a.clearAlarm),
		httpapi.Bind(&wire.RotateKeys, a.rotateKeys),
		httpapi.Bind(&wire.GetBackupSchedule, a.backupSchedule),
		httpapi.Bind(&wire.ChangeBackupSchedule, a.changeBackupSchedule),
		httpapi.Bind(&wire.RemoveBackupSchedule, a.removeBackupSchedule),
		httpapi.Bind(&wire.ListTokens, a.listTokens),
		httpapi.Bind(&wire.CreateToken, a.createToken),
		httpapi.BindRequest(&wire.RevokeToken, a.revokeToken),
		httpapi.BindRequest(&wire.ChangeToken, a.changeToken),
		httpapi.Bind(&wire.CheckAccess, a.can),
	}
}

var errNoCapability = kv.WithNextStep(kv.ErrUnsupported, "the program that runs this member does not support it; see its log")

func supported[T any](capability T) (T, error) {
	if any(capability) == nil {
		return capability, errNoCapability
	}
	return capability, nil
}

func (a *api) status(ctx context.Context, _ *wire.None) (s wire.Status, err error) {
	overseer, err := supported(a.caps.ClusterAdmin)
	if err != nil {
		return s, err
	}
	o, err := overseer.Overview(ctx)
	if err != nil {
		return s, err
	}
	s = wire.FromOverview(&o) // compares the hashes
	if !wire.MayReadHash(ctx, &a.caps) {
		for _, m := range s.Members {
			if m.Report != nil {
				m.Report.Hash = "0"
			}
		}
	}
	return s, nil
}

func (a *api) members(ctx context.Context, _ *wire.None) (wire.Members, error) {
	all, err := a.cluster.Members(ctx)
	return wire.FromMembers(all), err
}

func (a *api) autopilot(ctx context.Context, _ *wire.None) (out wire.Autopilot, err error) {
	p, err := supported(a.caps.Autopilot)
	if err != nil {
		return out, err
	}
	s, err := p.Autopilot(ctx)
	if err != nil {
		return out, err
	}
	return wire.FromAutopilot(&s), nil
}

func (a *api) setAutopilot(ctx context.Context, c *wire.AutopilotChange) (out wire.Autopilot, err error) {
	err = cmp.Or(wire.CheckMillis("dead_after_ms", c.DeadAfterMillis), wire.CheckMillis("remove_after_ms", c.RemoveAfterMillis))
	if err != nil {
		return out, err
	}
	p, err := supported(a.caps.Autopilot)
	if err != nil {
		return out, err
	}
	if err := changeAutopilot(ctx, p, c.Apply); err != nil {
		return out, err
	}
	return a.autopilot(ctx, nil)
}

// changeAutopilot lets a callback edit the settings for automatic member management (the
// autopilot).
func changeAutopilot(ctx context.Context, p kv.AutopilotAdmin, edit func(*kv.Autopilot)) error {
	// Edit the settings atomically if p supports that, as a cluster member does. The fallback below
	// can lose a concurrent change.
	if member, ok := p.(interface {
		ChangeAutopilot(context.Context, func(*kv.Autopilot)) error
	}); ok {
		return member.ChangeAutopilot(ctx, edit)
	}
	s, err := p.Autopilot(ctx)
	if err != nil {
		return err
	}
	edit(&s.Autopilot)
	return p.SetAutopilot(ctx, s.Autopilot)
}

func (a *api) add(ctx context.Context, p *wire.NewMember) (wire.MemberChange, error) {
	if len(p.PeerAddrs) == 0 {
		return wire.MemberChange{}, kv.Errorf(kv.InvalidArgument, "peer_addrs is empty: set at least one HOST:PORT")
	}
	for _, addr := range p.PeerAddrs {
		if !isAddr(addr) {
			return wire.MemberChange{}, kv.Errorf(kv.InvalidArgument, "invalid peer address %q: must be HOST:PORT, such as 10.0.0.4:2380", addr)
		}
	}
	if err := a.checkNewName(ctx, p.Name); err != nil {
		return wire.MemberChange{}, err
	}
	// Add the member as a learner, because a new voter would count as a failed voter until its
	// process has started.
	m, err := a.cluster.AddMember(ctx, kv.Member{Name: p.Name, PeerAddrs: p.PeerAddrs, Learner: true})
	return wire.MemberChange{Member: wire.FromMember(&m)}, err
}

// checkNewName rejects the name of an existing member, because commands select members by name.
func (a *api) checkNewName(ctx context.Context, name string) error {
	if name == "" {
		return nil
	}
	all, err := a.cluster.Members(ctx)
	for _, m := range all {
		if m.Name == name {
			return kv.WithNextStep(kv.Errorf(kv.Exists, "member %v already has the name %q; nothing was done", m.ID, name),
				"use another name, or remove that member first")
		}
	}
	return err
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

func (a *api) promote(ctx context.Context, which *wire.MemberRef) (wire.MemberChange, error) {
	m, err := a.find(ctx, which.Member)
	if err != nil {
		return wire.MemberChange{}, err
	}
	if err := a.cluster.PromoteMember(ctx, m.ID); err != nil {
		return wire.MemberChange{}, err
	}
	m.Learner, m.Demoted = false, false
	return wire.MemberChange{Member: wire.FromMember(&m)}, nil
}

func (a *api) demote(ctx context.Context, which *wire.MemberRef) (wire.MemberChange, error) {
	if a.caps.DemoteMember == nil {
		return wire.MemberChange{}, errNoCapability
	}
	m, err := a.find(ctx, which.Member)
	if err != nil {
		return wire.MemberChange{}, err
	}
	m.Learner, m.Demoted = true, true
	return wire.MemberChange{Member: wire.FromMember(&m)}, a.caps.DemoteMember(ctx, m.ID)
}

func (a *api) remove(ctx context.Context, which *wire.MemberRef) (wire.MemberChange, error) {
	m, err := a.find(ctx, which.Member)
	// Before answering "not found", wait until a majority has stored all membership changes. A
	// client that retries a removal takes this answer to mean that the removal is complete, and may
	// then destroy the member's data.
	if errors.Is(err, kv.ErrMemberNotFound) && a.caps.AwaitMemberChanges != nil {
		err = cmp.Or(a.caps.AwaitMemberChanges(ctx), err)
	}
	if err != nil {
		return wire.MemberChange{}, err
	}
	return wire.MemberChange{Member: wire.FromMember(&m)}, kv.Retire(ctx, a.cluster, m.ID)
}

func (a *api) checkSeveralVoters(ctx context.Context) error {
	all, err := a.cluster.Members(ctx)
	if voters := slices.DeleteFunc(slices.Clone(all), func(m kv.Member) bool { return m.Learner }); err == nil && len(voters) == 1 {
		err = kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "the cluster has no other voter that could be the leader"),
			"add members, or promote a learner")
	}
	return err
}

func (a *api) moveLeader(ctx context.Context, which *wire.MemberRef) (wire.MemberChange, error) {
	var to kv.Member
	if which.Member != "" {
		var err error
		if to, err = a.find(ctx, which.Member); err != nil {
			return wire.MemberChange{}, err
		}
		if to.Learner {
			return wire.MemberChange{}, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "%s is a learner and cannot be the leader", which.Member),
				"promote it first, or choose a voter")
		}
	} else if err := a.checkSeveralVoters(ctx); err != nil {
		return wire.MemberChange{}, err
	}
	if err := a.cluster.MoveLeader(ctx, to.ID); err != nil {
		return wire.MemberChange{}, err
	}
	if leader := a.cluster.Status().Leader; leader != 0 { // 0 if the leader has changed again
		var err error
		if to, err = a.find(ctx, leader.String()); err != nil {
			return wire.MemberChange{}, err
		}
	}
	return wire.MemberChange{Member: wire.FromMember(&to)}, nil
}

func (a *api) leave(ctx context.Context, which *wire.MemberRef) (wire.MemberChange, error) {
	overseer, err := supported(a.caps.ClusterAdmin)
	if err != nil {
		return wire.MemberChange{}, err
	}
	self := a.cluster.Status().Member
	m, err := a.find(ctx, self.String())
	if err != nil {
		return wire.MemberChange{}, err
	}
	if which.Member != "" && which.Member != m.Name && which.Member != self.String() {
		return wire.MemberChange{}, kv.WithNextStep(
			kv.Errorf(kv.FailedPrecondition, "this member is %s (%v), not %s; nothing was done", m.Name, self, which.Member),
			"send the request to the member that should leave")
	}
	return wire.MemberChange{Member: wire.FromMember(&m)}, overseer.Leave(ctx)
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
	return kv.Member{}, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "%d members have the name %s", len(ids), text),
		"use one of the IDs "+strings.Join(ids, ", "))
}

func (a *api) reads(ctx context.Context, _ *wire.None) (out wire.Reads, err error) {
	p, err := supported(a.caps.ReadSettings)
	if err != nil {
		return out, err
	}
	r, err := p.ReadRules(ctx)
	return wire.FromReadRules(r), err
}

func (a *api) setReads(ctx context.Context, c *wire.ReadsChange) (out wire.Reads, err error) {
	if err := wire.CheckMillis("history_ms", c.HistoryMillis); err != nil {
		return out, err
	}
	p, err := supported(a.caps.ReadSettings)
	if err != nil {
		return out, err
	}
	if err := p.ChangeReadRules(ctx, wire.ToReadChange(c)); err != nil {
		return out, err
	}
	return a.reads(ctx, nil)
}
