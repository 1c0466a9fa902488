package gate

import (
	"context"
	"crypto/sha256"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// Logout revokes a simple login token. Knowledge of the token is sufficient. Logout does nothing
// for an access token or an invalid token, and a JSON Web Token remains valid.
func (g *Gate) Logout(ctx context.Context, token string) error {
	if g.auth == nil || strings.HasPrefix(token, kv.TokenPrefix) {
		return nil
	}
	id := kv.TokenID(sha256.Sum256([]byte(token)))
	// Check the token first. Otherwise anonymous clients could fill the Raft log with revocations
	// of invalid tokens.
	if _, err := g.auth.TokenCaller(ctx, id); err != nil {
		return err
	}
	_, err := g.auth.RevokeToken(kv.WithoutCaller(ctx), id)
	return err
}
