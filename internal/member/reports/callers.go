package reports

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"sync"

	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/kv"
)

type callersRequest struct {
	Callers bool `json:"callers"`
}

type callersResponse struct {
	Member    kv.MemberID      `json:"member,string"`
	Callers   []kv.CallerUsage `json:"callers"`
	Truncated bool             `json:"truncated"`
}

func (rep *Reporter) localCallers() *callersResponse {
	r := &callersResponse{Member: rep.host.ID}
	if source := rep.serverCallers.Load(); source != nil {
		r.Callers, r.Truncated = busiestCallers((*source)())
	}
	lags := rep.host.Watches.Lags()
	for _, c := range r.Callers {
		if c.Cost != nil {
			c.Cost.WatchLag = lags[c.Name].Revisions
		}
	}
	return r
}

// ServeCallers responds to another member.
func (rep *Reporter) ServeCallers(context.Context, callersRequest) (*callersResponse, error) {
	return rep.localCallers(), nil
}

// busiestCallers sorts the given callers by their load, highest first, and returns at most
// [kv.MaxCallers] of them.
func busiestCallers(all []kv.CallerUsage) (_ []kv.CallerUsage, truncated bool) {
	const requestBytes = 4 << 10 // this many bytes cost about as much as one request
	cost := func(c *kv.CallerUsage) *kv.CallerCost { return cmp.Or(c.Cost, &kv.CallerCost{}) }
	total := func(c *kv.CallerUsage) int64 { return c.Requests + cost(c).Bytes/requestBytes }
	load := func(c *kv.CallerUsage) float64 {
		return c.RequestRate + math.Floor(cost(c).BytesRate/requestBytes) + float64(c.Streams+c.Watches+c.Leases)
	}
	slices.SortFunc(all, func(a, b kv.CallerUsage) int {
		return cmp.Or(cmp.Compare(load(&b), load(&a)), cmp.Compare(total(&b), total(&a)), cmp.Compare(a.Name, b.Name))
	})
	return all[:min(len(all), kv.MaxCallers)], len(all) > kv.MaxCallers
}

// collectCallers returns the response of each member, or nil for a member that does not respond.
func (rep *Reporter) collectCallers(ctx context.Context, members []kv.Member) []*callersResponse {
	responses := make([]*callersResponse, len(members))
	var group sync.WaitGroup
	for i, m := range members {
		if m.ID == rep.host.ID {
			responses[i] = rep.localCallers()
			continue
		}
		group.Go(func() {
			request := callersRequest{Callers: true}
			responses[i], _ = peercall.Member(ctx, rep.host.Peers, m, request, func(r *callersResponse) kv.MemberID { return r.Member })
		})
	}
	group.Wait()
	return responses
}

// Callers asks all members for their busiest clients, and adds up the usage of each client. It
// skips members that do not respond.
func (rep *Reporter) Callers(ctx context.Context) (report kv.CallerReport, err error) {
	if err := rep.host.Authorize(ctx, kv.ReadTelemetry); err != nil {
		return report, err
	}
	sums := map[string]kv.CallerUsage{}
	for name, limits := range rep.host.Machine.AuthTables().LimitedTokens() {
		sums[name] = kv.CallerUsage{Name: name, Limits: limits}
	}
	for name, leases := range rep.host.Machine.LeaseCreators() {
		sums[name] = kv.CallerUsage{Name: name, Limits: sums[name].Limits, Leases: leases}
	}
	members := rep.host.Machine.Members()
	truncated := false
	for i, r := range rep.collectCallers(ctx, members) {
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
				Rejected: s.Rejected + c.Rejected, RejectedRate: s.RejectedRate + c.RejectedRate, Cost: addCost(s.Cost, c.Cost),
			}
		}
	}
	slices.Sort(report.Missing)
	report.Callers, report.Truncated = busiestCallers(slices.Collect(maps.Values(sums)))
	report.Truncated = report.Truncated || truncated
	return report, ctx.Err()
}

// addCost returns the sum of two costs. Both arguments can be nil, and addCost can modify them.
func addCost(sum, c *kv.CallerCost) *kv.CallerCost {
	if sum == nil || c == nil {
		return cmp.Or(sum, c)
	}
	if sum.Refusals == nil { // add to the argument that has a map
		sum, c = c, sum
	}
	sum.Seconds = sum.Seconds + c.Seconds
	sum.SecondsRate = sum.SecondsRate + c.SecondsRate
	sum.WatchLag = max(sum.WatchLag, c.WatchLag)
	sum.Bytes = sum.Bytes + c.Bytes
	sum.BytesRate = sum.BytesRate + c.BytesRate
	sum.Addresses = slices.Compact(slices.Sorted(slices.Values(append(sum.Addresses, c.Addresses...))))
	for reason, n := range c.Refusals { // the order has no effect
		sum.Refusals[reason] += n
	}
	return sum
}
