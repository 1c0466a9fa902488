package gate

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/concord-kv/concord/internal/api/oidc"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// Login checks the password of a user and returns a token for later requests. After failed logins,
// it delays or rejects further ones; see [CallerLimits.StartLogin].
func (g *Gate) Login(ctx context.Context, from Origin, user, password string) (token string, h kv.Header, err error) {
	if g.auth == nil {
		return "", h, kv.ErrAuthNotEnabled
	}
	if id, isToken := passwordAsToken(password); isToken {
		if h, err = g.checkToken(ctx, id); errors.Is(err, kv.ErrAuthFailed) {
			g.cfg.CallerLimits.Failed(Client{TokenCredentials(password), from}, kv.ErrInvalidAuthToken)
		}
		if err != nil {
			return "", h, err
		}
		return password, h, nil
	}
	if g.isJWTLogin(ctx, password) {
		l, err := g.Exchange(ctx, password, "")
		return l.Token, l.Header, err
	}
	for {
		rev, err := g.checkPassword(ctx, from, user, password)
		if errors.Is(err, kv.ErrAuthFailed) {
			return "", h, kv.ErrAuthFailed // without details, which could reveal that the user exists
		}
		if err != nil {
			return "", h, err
		}
		token, h, err = g.issueToken(ctx, kv.Caller{User: user, AuthRevision: rev})
		// ErrAuthOldRevision means that the user accounts have changed since the password was
		// checked. In that case, repeat the check.
		if !errors.Is(err, kv.ErrAuthOldRevision) {
			return token, h, err
		}
	}
}

// checkPassword checks a password within the limits on attempts.
func (g *Gate) checkPassword(ctx context.Context, from Origin, user, password string) (authRevision uint64, err error) {
	done, err := g.cfg.CallerLimits.StartLogin(ctx, from, user, password)
	if err != nil {
		return 0, err
	}
	defer func() { done(!errors.Is(err, kv.ErrAuthFailed)) }()
	return g.auth.CheckPassword(ctx, user, password)
}

// isJWTLogin reports whether the password of a login should be treated as a JWT from an OpenID
// Connect issuer. The format alone is not sufficient, because a user's real password can look like
// a JWT.
func (g *Gate) isJWTLogin(ctx context.Context, password string) bool {
	if g.cfg.OIDC == nil || !trust.IsJWT(strings.TrimSpace(password)) {
		return false
	}
	return len(password) > kv.MaxPassword || g.cfg.OIDC.NamesIssuer(ctx, strings.TrimSpace(password))
}

// Exchange logs in a workload with its JWT, or extends its existing login token.
//
// Unlike wrong passwords, invalid JWTs never block the client's IP address. A signature cannot be
// guessed anyway. Also, one misconfigured Kubernetes pod would lock out all pods on its node.
func (g *Gate) Exchange(ctx context.Context, jwt, token string) (oidc.Login, error) {
	if !g.auth.Auth().Enabled {
		if status, err := g.auth.AuthStatus(kv.WithoutCaller(ctx)); err != nil || !status.Enabled {
			return oidc.Login{}, cmp.Or(err, error(kv.ErrAuthNotEnabled))
		}
	}
	return g.cfg.OIDC.Exchange(ctx, strings.TrimSpace(jwt), token)
}

// passwordAsToken reports whether a client has sent a token in place of a password, and returns the
// ID of this token. The token can be an access token, or the login token of an OpenID Connect
// identity.
func passwordAsToken(password string) (id kv.TokenID, isToken bool) {
	if id, err := kv.ParseSecretToken(password); err == nil {
		return id, true
	}
	return trust.LoginID(password)
}

// checkToken verifies a token that a client sent as a password; the user name is ignored.
// This supports clients that can send only a user name and a password.
func (g *Gate) checkToken(ctx context.Context, id kv.TokenID) (kv.Header, error) {
	st, err := g.auth.AuthStatus(kv.WithoutCaller(ctx))
	switch {
	case err != nil:
		return kv.Header{}, err
	case !st.Enabled:
		return kv.Header{}, kv.ErrAuthNotEnabled
	}
	_, err = g.auth.TokenCaller(ctx, id)
	if errors.Is(err, kv.ErrInvalidAuthToken) {
		err = &kv.Error{
			Code: kv.Unauthenticated, Err: kv.ErrAuthFailed,
			Message: "authentication failed: the access token that was sent as password is unknown, revoked or expired",
		}
	}
	return st.Header, err
}
