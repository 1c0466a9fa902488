package oidc

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	gooidc "github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/internal/sys/httpcall"
	"github.com/concord-kv/concord/kv"
)

// A member sends at most redemptionRate authorization codes per second to an issuer, with bursts of
// up to redemptionBurst codes.
const redemptionRate, redemptionBurst = 10, 50

// Attempt is one login with the authorization code flow. Only the client stores it, so any member
// can finish the login.
type Attempt struct {
	Issuer, RedirectURI string
	// Verifier is the secret of PKCE (RFC 7636).
	Verifier string
}

// derive computes the OAuth parameter "state" or "nonce" from the secret of this login attempt.
// This ties the issuer's response to this attempt.
func (a *Attempt) derive(purpose string) string {
	mac := hmac.New(sha256.New, []byte(a.Verifier))
	fmt.Fprintf(mac, "%q %q %q", purpose, a.Issuer, a.RedirectURI)
	return base64.RawURLEncoding.EncodeToString(mac.Sum(nil))
}

// BrowserIssuers returns the names of the issuers with which people log in through a browser.
func (s *Service) BrowserIssuers() (names []string) {
	for _, i := range s.store.Issuers() {
		if i.Browser {
			names = append(names, i.Name)
		}
	}
	return names
}

// configure returns the issuer and the OAuth configuration for a login attempt. It fills in
// a.Issuer.
func (s *Service) configure(a *Attempt, issuers []trust.Issuer) (trust.Issuer, *oauth2.Config, error) {
	// The client may omit the issuer's name if only one issuer supports browser logins.
	issuers = slices.DeleteFunc(issuers, func(i trust.Issuer) bool { return !i.Browser || a.Issuer != "" && a.Issuer != i.Name })
	if len(issuers) != 1 {
		if names := s.BrowserIssuers(); names != nil {
			return trust.Issuer{}, nil, kv.Errorf(kv.InvalidArgument, "select one of these issuers: %s", strings.Join(names, ", "))
		}
		return trust.Issuer{}, nil, kv.Errorf(kv.FailedPrecondition, "the cluster has no issuer for a login with a browser")
	}
	i := issuers[0]
	a.Issuer = i.Name
	return i, &oauth2.Config{
		ClientID: i.Audience, RedirectURL: a.RedirectURI, Endpoint: oauth2.Endpoint{AuthURL: i.AuthURL, TokenURL: i.TokenURL},
		Scopes: append([]string{gooidc.ScopeOpenID, "email"}, strings.Fields(i.Scopes)...),
	}, nil
}

// Start begins a login, and fills in the remaining fields of a. It returns the issuer's URL that
// the browser must open, and the OAuth parameter "state" that the issuer sends back through the
// browser.
func (s *Service) Start(ctx context.Context, a *Attempt) (address, state string, err error) {
	issuers, _, err := s.store.ReadTrust(kv.WithoutCaller(ctx))
	if err != nil {
		return "", "", err
	}
	_, config, err := s.configure(a, issuers)
	if err != nil {
		return "", "", err
	}
	a.Verifier = oauth2.GenerateVerifier()
	state = a.derive("state")
	return config.AuthCodeURL(state, oauth2.S256ChallengeOption(a.Verifier), gooidc.Nonce(a.derive("nonce"))), state, nil
}

// Finish completes a browser login. query is the query string of the URL to which the issuer has
// redirected the browser.
func (s *Service) Finish(ctx context.Context, a Attempt, query string) (none Login, _ error) {
	issuers, rules, err := s.store.ReadTrust(kv.WithoutCaller(ctx))
	if err != nil {
		return none, err
	}
	i, config, err := s.configure(&a, issuers)
	response, _ := url.ParseQuery(strings.TrimPrefix(query, "?")) // damaged parameters count as missing
	switch {
	case err != nil:
		return none, err
	case response.Get("state") != a.derive("state"):
		return none, refuse("the response has the state of another login")
	case response.Has("iss") && response.Get("iss") != i.URL: // RFC 9207
		return none, refuse("the response is from another issuer")
	case response.Get("code") == "":
		return none, issuerError(response.Get("error"), response.Get("error_description"))
	}
	text, err := s.redeem(ctx, i, config, response.Get("code"), a.Verifier)
	if err != nil {
		return none, err
	}
	id, err := s.verify(ctx, []trust.Issuer{i}, text)
	switch {
	case err != nil:
		return none, err
	case id.claims.first("nonce") != a.derive("nonce"):
		return none, refuse("the JWT has the nonce of another login")
	case cmp.Or(id.claims.first("azp"), i.Audience) != i.Audience:
		return none, refuse("the JWT was issued to another client")
	}
	return s.logIn(ctx, id, rules, "")
}

// redeem exchanges a code for an ID token.
func (s *Service) redeem(ctx context.Context, i trust.Issuer, config *oauth2.Config, code, verifier string) (string, error) {
	s.mu.Lock()
	permitted := s.contactOf(i).redemptions.Allow()
	s.mu.Unlock()
	if !permitted {
		return "", kv.Errorf(kv.Unavailable, "too many logins with a browser; try again")
	}
	client, secret, err := s.clientFor(&i)
	config.ClientSecret = secret
	if secret == "" {
		config.Endpoint.AuthStyle = oauth2.AuthStyleInParams
	}
	var token *oauth2.Token
	if err == nil {
		ctx, cancel := context.WithTimeout(ctx, 2*requestTimeout) // Exchange tries two ways to send the secret
		defer cancel()
		err = httpcall.Do(ctx, func(ctx context.Context) (err error) {
			token, err = config.Exchange(gooidc.ClientContext(ctx, client), code, oauth2.VerifierOption(verifier))
			return err
		})
	}
	if e, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		if status := e.Response.StatusCode; e.ErrorCode != "" && status < http.StatusTooManyRequests {
			err := issuerError(e.ErrorCode, e.ErrorDescription)
			if rejectsSecret(status, e.ErrorCode) { // only this endpoint receives the secret
				s.setRejectedSecret(i, &secret)
				err = fmt.Errorf("%w; %s", err, checkSecret)
			}
			return "", err
		}
		err = fmt.Errorf("status %d", e.Response.StatusCode) // omit the response body, which can contain the client secret
	}
	if err != nil {
		s.log.Warn(logged.BrowserLogin, "issuer", i.Name, "error", err)
		// Fetch the issuer's signing keys to test whether the issuer is reachable. If it is not,
		// [Service.Findings] will report that.
		s.nextFetch(i)
		return "", kv.WithNextStep(kv.Errorf(kv.Unavailable, "the issuer %s is unreachable", i.Name),
			"try again, or use another member; the log of this member has the cause")
	}
	s.setRejectedSecret(i, nil)
	text, _ := token.Extra("id_token").(string)
	if text == "" {
		return "", refuse("the response of the issuer has no ID token")
	}
	return text, nil
}

// rejectsSecret reports whether an error of the token endpoint concerns the client secret. Keycloak
// reports a wrong secret as unauthorized_client, with the status 401.
func rejectsSecret(status int, code string) bool {
	if code == "invalid_grant" { // any caller can cause this error, with a wrong authorization code
		return false
	}
	return code == "invalid_client" || status == http.StatusUnauthorized
}

const checkSecret = "check the client secret in the directory issuer-secrets-dir of each member"

func (s *Service) setRejectedSecret(i trust.Issuer, secret *string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.contactOf(i).rejectedSecret = secret
}

// hasRejectedSecret reports whether the issuer has rejected the OAuth client secret that this
// member currently uses. If no secret is configured, it reports whether the issuer has rejected the
// empty secret.
func (s *Service) hasRejectedSecret(i trust.Issuer) bool {
	s.mu.Lock()
	rejected := s.contactOf(i).rejectedSecret
	s.mu.Unlock()
	if rejected == nil {
		return false
	}
	// Ignore an unreadable client secret file here. The periodic download of the issuer's signing
	// keys already reports that error.
	_, current, _ := s.clientFor(&i)
	return current == *rejected
}

// issuerError converts the OAuth error code and description from an issuer (RFC 6749, sections
// 4.1.2.1 and 5.2) to a Go error.
func issuerError(code, description string) error {
	text := fmt.Sprintf("the issuer reports %.50q: %.300q", code, description)
	if code == "server_error" || code == "temporarily_unavailable" {
		return kv.Errorf(kv.Unavailable, "%s", text)
	}
	return &refusedError{reason: text, cause: fmt.Sprintf("the issuer reports %.50q", code), next: "check the log of the issuer"}
}
