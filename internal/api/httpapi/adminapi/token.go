package adminapi

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/api/httpapi"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

func (a *api) listTokens(ctx context.Context, _ *wire.None) (out wire.Tokens, err error) {
	store, err := supported(a.caps.AccessTokens)
	if err != nil {
		return out, err
	}
	all, h, err := store.AccessTokens(ctx)
	return wire.FromTokens(all, h), err
}

func (a *api) createToken(ctx context.Context, r *wire.NewToken) (out wire.CreatedToken, err error) {
	store, err := supported(a.caps.AccessTokens)
	if err != nil {
		return out, err
	}
	made, err := wire.ToNewToken(r)
	if err != nil {
		return out, err
	}
	if r.SHA256 != "" {
		made.ID, err = parseID(r.SHA256)
	} else {
		out.Secret = kv.NewSecretToken()
		made.ID, err = kv.ParseSecretToken(out.Secret)
	}
	if err != nil {
		return wire.CreatedToken{}, err
	}
	token, h, err := store.CreateToken(ctx, made)
	if err != nil {
		return wire.CreatedToken{}, err
	}
	out.Token, out.Header = wire.FromToken(&token, h.Time), wire.FromHeader(h)
	return out, nil
}

func (a *api) revokeToken(r *httpapi.Request, _ *wire.None) (out wire.RevokedToken, err error) {
	store, err := supported(a.caps.AccessTokens)
	if err != nil {
		return out, err
	}
	found, err := findToken(r.Context(), store, r.Name)
	if err != nil {
		return out, err
	}
	h, err := store.RevokeAccessToken(r.Context(), found.ID)
	return wire.RevokedToken{ID: found.ID.String(), Name: found.Name, Header: wire.FromHeader(h)}, err
}

// errSecretAsName is the error for a request that contains the secret of an access token instead of
// the token's name. Such a request is rejected because names are written to the log.
var errSecretAsName = &kv.Error{Code: kv.InvalidArgument, Message: "the secret of an access token cannot be used as its name"}

func rejectSecret() error {
	return kv.WithNextStep(errSecretAsName,
		"use the ID or name of the token; revoke the token if other people can read this command or request")
}

// findToken looks up an access token by its ID, SHA-256 hash or name. IDs take precedence over
// names. Otherwise, a user could hide token A by naming token B after A's ID.
func findToken(ctx context.Context, store kv.AccessTokenStore, text string) (found kv.AccessToken, err error) {
	if trust.IsSecret(text) {
		return found, rejectSecret()
	}
	all, _, err := store.AccessTokens(ctx)
	if err != nil {
		return found, err
	}
	at := slices.IndexFunc(all, func(t kv.AccessToken) bool {
		return strings.EqualFold(t.ID.String(), text) || strings.EqualFold(wire.FromTokenID(t.ID), text)
	})
	if at < 0 && text != "" {
		at = slices.IndexFunc(all, func(t kv.AccessToken) bool { return t.Name == text })
	}
	// If nothing has matched, try the forms "token:NAME" and "token:ID", which lists of callers and
	// the history show; see [kv.TokenUser].
	if at < 0 {
		at = slices.IndexFunc(all, func(t kv.AccessToken) bool { return kv.TokenUser(t.ID, t.Name) == text })
	}
	if at < 0 {
		return found, fmt.Errorf("%w: %s", kv.ErrTokenNotFound, text)
	}
	return all[at], nil
}

func parseID(text string) (id kv.TokenID, err error) {
	if trust.IsSecret(text) {
		return id, rejectSecret()
	}
	return wire.ToTokenID(text)
}

func (a *api) can(ctx context.Context, r *wire.AccessQuestion) (out wire.AccessResult, err error) {
	store, err := supported(a.caps.AccessTokens)
	if err != nil {
		return out, err
	}
	p, err := wire.ToPermission(&r.Permission)
	if err != nil {
		return out, err
	}
	q := kv.AccessQuery{Access: p.Access, Key: p.Key, End: p.End}
	if err := a.resolveSubject(ctx, store, r.Who, &q); err != nil {
		return out, err
	}
	v, err := store.Can(ctx, q)
	if err != nil {
		return out, err
	}
	return wire.FromDecision(&v), nil
}

func (a *api) resolveSubject(ctx context.Context, store kv.AccessTokenStore, who string, q *kv.AccessQuery) error {
	if name, ok := strings.CutPrefix(who, "user:"); ok {
		q.User = name
		return nil
	}
	name, isToken := strings.CutPrefix(who, "token:")
	if name == "" {
		return kv.Errorf(kv.InvalidArgument, "the field \"who\" is empty: set it to a user name, or to the ID or name of an access token")
	}
	token, err := findToken(ctx, store, name)
	switch {
	case err == nil:
		q.Token = token.ID
		if isToken || !a.isUser(ctx, name) {
			return nil
		}
		return kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "a user and an access token have the same name %s", name),
			"write user:"+name+" or token:"+name)
	case isToken && errors.Is(err, kv.ErrTokenNotFound):
		if id, bad := parseID(name); bad == nil {
			// Accept a well-formed token ID even though the lookup has failed. The ID may belong to
			// a token that is revoked, not created yet, or hidden from the caller.
			q.Token = id
			return nil
		}
		return err
	case isToken, errors.Is(err, errSecretAsName):
		return err
	case errors.Is(err, kv.ErrTokenNotFound) && trust.Identity(name) != "" && !a.isUser(ctx, name):
		return kv.Errorf(kv.InvalidArgument, "the check of an external identity needs its JWT, because the claims decide its roles")
	case errors.Is(err, kv.ErrTokenNotFound) || kv.CodeOf(err) == kv.PermissionDenied:
		// No token with this name was found, so treat it as a user name. This includes callers who
		// may not list tokens, because they may still check their own access.
		q.User = name
		return nil
	}
	return err
}

func (a *api) isUser(ctx context.Context, name string) bool {
	if a.caps.Auth == nil {
		return false
	}
	_, _, err := a.caps.Auth.User(ctx, name)
	return err == nil
}
