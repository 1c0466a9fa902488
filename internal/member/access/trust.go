package access

import (
	"context"
	"fmt"
	"time"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// This file implements [wiring.Trust].

func (a *Access) Issuers() []trust.Issuer { return a.host.Machine.AuthTables().Issuers() }

func (a *Access) IssuerRules() []*trust.Rule { return a.host.Machine.AuthTables().Rules() }

func (a *Access) ReadTrust(ctx context.Context) ([]trust.Issuer, []*trust.Rule, error) {
	t, _, err := a.readAuth(ctx, func(s auth.Subject) error { return s.CheckRight(kv.ManageAuth) })
	if err != nil {
		return nil, nil, err
	}
	return t.Issuers(), t.Rules(), nil
}

func (a *Access) CountLogins() map[string]int {
	return a.host.Machine.AuthTables().CountLogins(a.host.Machine.ExternalLogins())
}

func (a *Access) Offboarded(name string, issuedAt int64) bool {
	return a.host.Machine.AuthTables().Offboarded(name, issuedAt)
}

func (a *Access) ExplainRules(serials []uint64, q *kv.AccessQuery) kv.AccessDecision {
	d := a.host.Machine.AuthTables().ExplainRules(serials, q)
	d.Header = a.header()
	return d
}

func (a *Access) SetIssuer(ctx context.Context, discover func() (trust.Issuer, error)) error {
	t, _, err := a.readAuth(ctx, func(s auth.Subject) error {
		if !s.IsRoot() {
			return trust.ErrOnlyRoot
		}
		return nil
	})
	if err != nil {
		return err
	}
	if !t.Enabled() { // otherwise any client could make the member send requests
		return fmt.Errorf("cannot trust an issuer: %w", kv.ErrAuthNotEnabled)
	}
	i, err := discover()
	if err != nil {
		return err
	}
	return a.changeTrust(ctx, auth.TrustChange{Op: auth.SetIssuer, Issuer: i})
}

func (a *Access) SetKeys(ctx context.Context, i trust.Issuer) error {
	return a.changeTrust(ctx, auth.TrustChange{Op: auth.SetKeys, Issuer: i})
}

func (a *Access) DeleteIssuer(ctx context.Context, name string) error {
	return a.changeTrust(ctx, auth.TrustChange{Op: auth.DeleteIssuer, Issuer: trust.Issuer{Name: name}})
}

func (a *Access) SetRule(ctx context.Context, r trust.Rule, issuerURL string) error {
	c := auth.TrustChange{Op: auth.SetRule, Rule: r}
	c.Issuer.URL = issuerURL
	return a.changeTrust(ctx, c)
}

func (a *Access) DeleteRule(ctx context.Context, name string) error {
	return a.changeTrust(ctx, auth.TrustChange{Op: auth.DeleteRule, Rule: trust.Rule{Name: name}})
}

func (a *Access) changeTrust(ctx context.Context, c auth.TrustChange) error {
	_, err := a.host.Path.Write(ctx, func(dst []byte) []byte { return machine.EncodeTrustChange(dst, &c) })
	return err
}

func (a *Access) AddLogin(ctx context.Context, l trust.Login) (kv.Header, error) {
	return a.host.Path.Write(ctx, func(dst []byte) []byte { return machine.EncodeExternalLogin(dst, &l) })
}

func (a *Access) Logins(ctx context.Context, who string) ([]trust.CurrentLogin, error) {
	t, _, err := a.readAuth(ctx, func(s auth.Subject) error { return s.CheckRight(kv.ManageAuth) })
	if err != nil {
		return nil, err
	}
	return t.CurrentLogins(a.host.Machine.ExternalLogins(), who, time.Now().UnixMilli()), nil
}

var errNoLogin = &kv.Error{Code: kv.NotFound, Message: "this login is unknown, or has already ended", Err: kv.ErrTokenNotFound}

func (a *Access) EndLogin(ctx context.Context, mark uint64) (none trust.CurrentLogin, _ error) {
	var own, isRoot bool
	t, _, err := a.readAuth(ctx, func(s auth.Subject) error {
		own = s.IsExternal() && a.Caller(ctx).Token == mark
		isRoot = s.IsRoot()
		if own {
			return nil
		}
		return s.CheckRight(kv.ManageAuth)
	})
	if err != nil {
		return none, err
	}
	token := a.host.Machine.ExternalLogins().ByMark(mark)
	if token == nil {
		return none, errNoLogin
	}
	login, valid := t.DescribeLogin(token)
	switch {
	case !valid:
		return none, errNoLogin
	case own:
		_, err = a.RevokeToken(kv.WithoutCaller(ctx), token.ID)
		return login, err
	case login.Root && !isRoot:
		return none, fmt.Errorf("only root can end a login with the role root: %w", kv.ErrPermissionDenied)
	}
	if _, err := a.RevokeToken(ctx, token.ID); err != nil {
		return none, err
	}
	a.Audit(ctx, "login revoke", login.Name, "ID "+token.ID.String())
	return login, nil
}
