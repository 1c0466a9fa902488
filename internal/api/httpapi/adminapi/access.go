package adminapi

import (
	"context"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

type accessAPI struct{ wiring.Member }

// AccessRoutes returns the routes that revoke the credentials of a user, token or machine
// (offboarding), list expired tokens, and manage the rules for keys with secret values; see
// [wiring.Access].
func AccessRoutes(m wiring.Member) []httpapi.Route {
	a := &accessAPI{m}
	return []httpapi.Route{
		httpapi.Bind(&wire.Offboard, a.offboard), httpapi.Bind(&wire.ListExpiredTokens, a.expiredTokens),
		httpapi.Bind(&wire.GetSecretKeys, a.secretKeys), httpapi.Bind(&wire.ChangeSecretKeys, a.changeSecretKeys),
	}
}

// managesTokens reports whether the member can manage access tokens. A wrapper around the member
// can hide this capability.
func (a *accessAPI) managesTokens() bool {
	return a.Access != nil && a.AccessTokens != nil && a.Auth != nil
}

func (a *accessAPI) offboard(ctx context.Context, r *wire.OffboardRequest) (out wire.Offboarding, err error) {
	switch {
	case !a.managesTokens():
		return out, errNoCapability
	case r.Who == "":
		return out, kv.Errorf(kv.InvalidArgument, "missing name of a user, token or machine")
	case slices.ContainsFunc(append(r.Keep, r.Who), trust.IsSecret):
		return out, rejectSecret()
	}
	steps, err := a.Access.Offboard(ctx, wiring.Offboarding{Who: r.Who, Keep: r.Keep, KeepBefore: r.KeepBefore, DryRun: r.DryRun})
	out.Steps = make([]wire.OffboardingStep, len(steps))
	for i, s := range steps {
		out.Steps[i] = wire.OffboardingStep(s)
	}
	return out, err
}

func (a *accessAPI) expiredTokens(ctx context.Context, _ *wire.None) (out wire.ExpiredTokens, err error) {
	if !a.managesTokens() {
		return out, errNoCapability
	}
	all, err := a.Access.ExpiredTokens(ctx)
	out.Expired = make([]wire.ExpiredToken, len(all))
	for i, e := range all {
		out.Expired[i] = wire.ExpiredToken{ID: e.ID, Name: e.Name, Creator: e.Creator, ExpiredAt: time.UnixMilli(e.Deadline).UTC()}
	}
	return out, err
}

func (a *accessAPI) secretKeys(ctx context.Context, _ *wire.None) (out wire.SecretKeys, err error) {
	if a.Access == nil {
		return out, errNoCapability
	}
	r, excluded, err := a.Access.SecretKeys(ctx)
	list := func(texts []string) []string { return append([]string{}, texts...) }
	all := keyclass.SecretRules{Prefixes: slices.Concat(r.Prefixes, excluded), Patterns: r.Patterns}
	return wire.SecretKeys{Prefixes: list(r.Prefixes), Patterns: list(r.Patterns), Excluded: list(excluded), Expression: all.Expression()}, err
}

func (a *accessAPI) changeSecretKeys(ctx context.Context, c *wire.SecretKeysChange) (out wire.SecretKeys, err error) {
	if a.Access == nil {
		return out, errNoCapability
	}
	if err := a.Access.ChangeSecretKeys(ctx, keyclass.SecretRules{Prefixes: c.Prefixes, Patterns: c.Patterns}, c.Remove); err != nil {
		return out, err
	}
	return a.secretKeys(ctx, nil)
}
