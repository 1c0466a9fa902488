package adminapi

import (
	"context"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

func (a *api) callers(ctx context.Context, _ *wire.None) (wire.Callers, error) {
	admin, err := supported(a.caps.Callers)
	if err != nil {
		return wire.Callers{}, err
	}
	report, err := admin.Callers(ctx)
	return wire.FromCallers(report), err
}

func (a *api) changeToken(r *httpapi.Request, c *wire.TokenChange) (out wire.ChangedToken, err error) {
	if a.caps.Callers == nil || a.caps.AccessTokens == nil {
		return out, errNoCapability
	}
	found, err := findToken(r.Context(), a.caps.AccessTokens, r.Name)
	if err != nil {
		return out, err
	}
	t, h, err := a.caps.Callers.ChangeToken(r.Context(), found.ID, kv.TokenChange(*c))
	return wire.ChangedToken{Token: wire.FromToken(&t, h.Time), Header: wire.FromHeader(h)}, err
}

func (a *api) leaseRules(ctx context.Context, _ *wire.None) (wire.LeaseRules, error) {
	return a.changeLeaseRules(ctx, new(wire.LeaseRulesChange))
}

func (a *api) changeLeaseRules(ctx context.Context, c *wire.LeaseRulesChange) (wire.LeaseRules, error) {
	admin, err := supported(a.caps.Callers)
	if err != nil {
		return wire.LeaseRules{}, err
	}
	if c.Protect != nil {
		return wire.LeaseRules{Protect: *c.Protect}, admin.SetLeaseRules(ctx, kv.LeaseRules{Protect: *c.Protect})
	}
	rules, err := admin.LeaseRules(ctx)
	return wire.LeaseRules(rules), err
}
