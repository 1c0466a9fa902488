package member

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// callerAdmin implements [kv.CallerAdmin].
type callerAdmin struct{ n *Node }

type callersRequest struct {
	Callers bool `json:"callers"`
}

type callersResponse struct {
	Member    kv.MemberID      `json:"member,string"`
	Callers   []kv.CallerUsage `json:"callers"`
	Truncated bool             `json:"truncated"`
}

func localCallers(n *Node) *callersResponse {
	r := &callersResponse{Member: n.id}
	if source := n.serverCallers.Load(); source != nil {
		r.Callers, r.Truncated = busiestCallers((*source)())
	}
	return r
}

// busiestCallers sorts all, and returns its first [kv.MaxCallers] elements.
func busiestCallers(all []kv.CallerUsage) (_ []kv.CallerUsage, truncated bool) {
	load := func(c *kv.CallerUsage) float64 { return c.RequestRate + float64(c.Streams+c.Watches+c.Leases) }
	slices.SortFunc(all, func(a, b kv.CallerUsage) int {
		return cmp.Or(cmp.Compare(load(&b), load(&a)), cmp.Compare(b.Requests, a.Requests), cmp.Compare(a.Name, b.Name))
	})
	return all[:min(len(all), kv.MaxCallers)], len(all) > kv.MaxCallers
}

// collect returns the response of each member, or nil for a member that does not respond.
func (a callerAdmin) collect(ctx context.Context, members []kv.Member) []*callersResponse {
	responses := make([]*callersResponse, len(members))
	var group sync.WaitGroup
	for i, m := range members {
		if m.ID == a.n.id {
			responses[i] = localCallers(a.n)
			continue
		}
		group.Go(func() {
			responses[i], _ = callMember(ctx, a.n, m, callersRequest{true}, func(r *callersResponse) kv.MemberID { return r.Member })
		})
	}
	group.Wait()
	return responses
}

func (a callerAdmin) Callers(ctx context.Context) (report kv.CallerReport, err error) {
	if err := a.n.Authorize(ctx, kv.ReadTelemetry); err != nil {
		return report, err
	}
	sums := map[string]kv.CallerUsage{}
	for name, limits := range a.n.machine.AuthTables().LimitedTokens() {
		sums[name] = kv.CallerUsage{Name: name, Limits: limits}
	}
	for name, leases := range a.n.machine.LeaseCreators() {
		sums[name] = kv.CallerUsage{Name: name, Limits: sums[name].Limits, Leases: leases}
	}
	members, truncated := a.n.machine.Members(), false
	for i, r := range a.collect(ctx, members) {
		if r == nil {
			report.Missing = append(report.Missing, cmp.Or(members[i].Name, members[i].ID.String()))
			continue
		}
		truncated = truncated || r.Truncated
		for _, c := range r.Callers {
			s := sums[c.Name]
			sums[c.Name] = kv.CallerUsage{
				Name: c.Name, Limits: s.Limits, Leases: s.Leases, Streams: s.Streams + c.Streams, Watches: s.Watches + c.Watches,
				Requests: s.Requests + c.Requests, RequestRate: s.RequestRate + c.RequestRate,
				Rejected: s.Rejected + c.Rejected, RejectedRate: s.RejectedRate + c.RejectedRate,
			}
		}
	}
	slices.Sort(report.Missing)
	report.Callers, report.Truncated = busiestCallers(slices.Collect(maps.Values(sums)))
	report.Truncated = report.Truncated || truncated
	return report, ctx.Err()
}

// admitChange checks the right of the caller and the feature level. feature is the subject of the message.
func (a callerAdmin) admitChange(ctx context.Context, right kv.Right, feature string) error {
	if err := a.n.Authorize(ctx, right); err != nil {
		return err
	}
	return a.n.machine.RequireLevel(machine.Level3, feature)
}

func (a callerAdmin) ChangeToken(ctx context.Context, id kv.TokenID, c kv.TokenChange) (t kv.AccessToken, h kv.Header, err error) {
	if err := a.admitChange(ctx, kv.ManageAuth, "a limit or suspension of a token"); err != nil {
		return t, h, err
	}
	if h, err = a.n.proposeHeader(ctx, nil, func(dst []byte) []byte { return machine.EncodeTokenChange(dst, id, c) }); err != nil {
		return t, h, err
	}
	t, ok := a.n.machine.AuthTables().AccessToken(id)
	if !ok {
		return t, h, kv.ErrTokenNotFound // it was revoked immediately
	}
	return t, h, nil
}

func (a callerAdmin) LeaseRules(ctx context.Context) (kv.LeaseRules, error) {
	if err := a.n.barrier(ctx, kv.Strong); err != nil {
		return kv.LeaseRules{}, err
	}
	if err := a.n.Authorize(ctx, kv.AnyUser); err != nil {
		return kv.LeaseRules{}, err
	}
	return kv.LeaseRules{Protect: a.n.machine.Settings().ProtectLeases}, nil
}

func (a callerAdmin) SetLeaseRules(ctx context.Context, r kv.LeaseRules) error {
	if err := a.admitChange(ctx, kv.ManageCluster, "the protection of leases"); err != nil {
		return err
	}
	return a.n.changeSettings(ctx, machine.SettingsChange{ProtectLeases: &r.Protect})
}
