package authapi

import (
	"context"
	"encoding/hex"
	"errors"
	"math"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/oidc"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// issuerRoutes returns the routes for external identities. The routes return an error if the member
// does not support external identities.
func (a *api) issuerRoutes() []httpapi.Route {
	routes := []httpapi.Route{
		httpapi.Bind(&wire.ExchangeJWT, a.exchangeJWT), httpapi.Bind(&wire.CheckJWT, a.checkJWT),
		httpapi.Bind(&wire.StartBrowserLogin, a.startBrowserLogin), httpapi.BindWriter(&wire.FinishBrowserLogin, a.finishBrowserLogin),
		httpapi.Bind(&wire.ListIssuers, a.issuers),
		httpapi.BindRequest(&wire.ListIssuerLogins, a.logins), httpapi.BindRequest(&wire.EndIssuerLogin, a.endLogin),
		bindChange(a, &wire.SetIssuer, func(ctx context.Context, name string, s *wire.IssuerSettings) error {
			return a.OIDC.SetIssuer(ctx, name, trust.IssuerSettings(*s))
		}),
		bindChange(a, &wire.SetIssuerRule, func(ctx context.Context, name string, s *wire.RuleSettings) error {
			ttl := time.Duration(min(max(s.TTLMillis, -1), math.MaxInt32)) * time.Millisecond
			return a.OIDC.SetRule(ctx, trust.Rule{Name: name, Issuer: s.Issuer, Claims: s.Claims, Roles: s.Roles, TTL: ttl})
		}),
		bindChange(a, &wire.DeleteIssuer, func(ctx context.Context, name string, _ *wire.None) error {
			return a.OIDC.Store().DeleteIssuer(ctx, name)
		}),
		bindChange(a, &wire.DeleteIssuerRule, func(ctx context.Context, name string, _ *wire.None) error {
			return a.OIDC.Store().DeleteRule(ctx, name)
		}),
	}
	for i := 0; a.OIDC == nil && i < len(routes); i++ {
		routes[i].Serve = func(http.ResponseWriter, *httpapi.Request) error { return errUnsupported() }
	}
	return routes
}

func bindChange[Q any](a *api, e *wire.Endpoint[Q, wire.Issuers], change func(context.Context, string, *Q) error) httpapi.Route {
	return httpapi.BindRequest(e, func(r *httpapi.Request, body *Q) (wire.Issuers, error) {
		if err := change(r.Context(), r.Name, body); err != nil {
			return wire.Issuers{}, err
		}
		return a.list(a.OIDC.Store().Issuers(), a.OIDC.Store().IssuerRules()), nil // the change may have ended the login of the caller
	})
}

func (a *api) issuers(ctx context.Context, _ *wire.None) (wire.Issuers, error) {
	issuers, rules, err := a.OIDC.Store().ReadTrust(ctx)
	return a.list(issuers, rules), err
}

func (a *api) list(issuers []trust.Issuer, rules []*trust.Rule) wire.Issuers {
	out := wire.Issuers{Issuers: make([]wire.Issuer, len(issuers)), Rules: make([]wire.IssuerRule, len(rules))}
	for n, i := range issuers {
		keys, problem := a.OIDC.Status(i)
		out.Issuers[n] = wire.Issuer{Name: i.Name, IssuerSettings: wire.IssuerSettings(i.IssuerSettings), TokenURL: i.TokenURL, Keys: keys}
		if problem != nil {
			out.Issuers[n].Problem = problem.Error()
		}
	}
	logins := a.OIDC.Store().CountLogins()
	for n, r := range rules {
		settings := wire.RuleSettings{Issuer: r.Issuer, Claims: r.Claims, Roles: append([]string{}, r.Roles...), TTLMillis: r.TTL.Milliseconds()}
		out.Rules[n] = wire.IssuerRule{Name: r.Name, RuleSettings: settings, Logins: logins[r.Name]}
	}
	slices.SortFunc(out.Rules, func(a, b wire.IssuerRule) int { return strings.Compare(a.Name, b.Name) })
	return out
}

func (a *api) logins(r *httpapi.Request, _ *wire.None) (wire.IssuerLogins, error) {
	const maxListed = 10_000
	who := r.Params.Text("who")
	if err := r.Params.Err(); err != nil {
		return wire.IssuerLogins{}, err
	}
	all, err := a.OIDC.Store().Logins(r.Context(), who)
	out := wire.IssuerLogins{Logins: []wire.IssuerLogin{}, More: len(all) > maxListed}
	for _, l := range all[:min(len(all), maxListed)] {
		out.Logins = append(out.Logins, fromCurrentLogin(l))
	}
	return out, err
}

func (a *api) endLogin(r *httpapi.Request, _ *wire.None) (wire.IssuerLogin, error) {
	var id kv.TokenID
	start, err := hex.DecodeString(r.Name)
	copy(id[:], start)
	if err != nil || !strings.EqualFold(id.String(), r.Name) { // the message omits the text, which can be a token
		return wire.IssuerLogin{}, kv.Errorf(kv.InvalidArgument, "invalid ID of a login: must be 16 hexadecimal digits")
	}
	l, err := a.OIDC.Store().EndLogin(r.Context(), id.Mark())
	return fromCurrentLogin(l), err
}

func fromCurrentLogin(l trust.CurrentLogin) wire.IssuerLogin {
	return wire.IssuerLogin{ID: l.Token.String(), Name: l.Name, Rules: l.Rules, ExpiresAt: time.UnixMilli(l.Deadline).UTC()}
}

func fromLogin(l oidc.Login) wire.ExternalLogin {
	return wire.ExternalLogin{Token: l.Token, Name: l.Name, TTLMillis: l.TTL.Milliseconds()}
}

func (a *api) exchangeJWT(ctx context.Context, r *wire.JWTLogin) (wire.ExternalLogin, error) {
	l, err := a.Exchange(ctx, r.JWT, r.Token)
	if r.AwaitsJWT && errors.Is(err, oidc.ErrExpired) {
		err = kv.Errorf(kv.Unavailable, "the JWT has expired, and its platform has not replaced it yet")
	}
	return fromLogin(l), err
}

func (a *api) checkJWT(ctx context.Context, r *wire.JWTQuestion) (wire.JWTResult, error) {
	p, err := wire.ToPermission(&r.Permission)
	if err != nil {
		return wire.JWTResult{}, err
	}
	e, err := a.OIDC.Explain(ctx, strings.TrimSpace(r.JWT), &kv.AccessQuery{Access: p.Access, Key: p.Key, End: p.End})
	return wire.JWTResult{AccessResult: wire.FromDecision(&e.Decision), Name: e.Name, Refused: e.Refused, Details: e.Details}, err
}

func (a *api) startBrowserLogin(ctx context.Context, r *wire.BrowserLoginStart) (wire.BrowserLogin, error) {
	attempt := oidc.Attempt{Issuer: r.Issuer, RedirectURI: r.RedirectURI}
	address, state, err := a.OIDC.Start(ctx, &attempt)
	return wire.BrowserLogin{URL: address, State: state, Attempt: wire.LoginAttempt(attempt)}, err
}

// attemptBrowserLogin checks the response of an issuer within the limits on attempts.
func (a *api) attemptBrowserLogin(r *httpapi.Request, end *wire.BrowserLoginEnd) (_ oidc.Login, err error) {
	done, err := a.Admit(r)
	if err != nil {
		return oidc.Login{}, err
	}
	defer func() { done(!errors.Is(err, kv.ErrLoginRefused)) }()
	return a.OIDC.Finish(r.Context(), oidc.Attempt(end.Attempt), end.Query)
}

func (a *api) finishBrowserLogin(w http.ResponseWriter, r *httpapi.Request, end *wire.BrowserLoginEnd) error {
	l, err := a.attemptBrowserLogin(r, end)
	if err != nil {
		return err
	}
	if checkHeader(r) == nil {
		http.SetCookie(w, a.cookie(r, l.Token))
		l.Token = ""
	}
	httpapi.WriteJSON(w, http.StatusOK, fromLogin(l))
	return nil
}
