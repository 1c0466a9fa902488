package cmdutil

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/kv"
)

// FilterTokens returns the tokens for which keep returns true.
func FilterTokens(all []kv.AccessToken, keep func(*kv.AccessToken) bool) []kv.AccessToken {
	return slices.DeleteFunc(slices.Clone(all), func(t kv.AccessToken) bool { return !keep(&t) })
}

// TokenNames returns the name of each token, or its ID if it has no name. 'concord token revoke'
// accepts both as an argument.
func TokenNames(tokens []kv.AccessToken) []string {
	names := make([]string, len(tokens))
	for i, t := range tokens {
		names[i] = cmp.Or(t.Name, t.ID.String())
	}
	return names
}

// NameList returns names for a message.
func NameList(names []string) string { return output.ReplaceUnprintable(strings.Join(names, ", ")) }

// CredentialsOf returns the unused join tokens that a machine has created, followed by its root
// tokens.
func CredentialsOf(machine string, all []kv.AccessToken) []kv.AccessToken {
	own := FilterTokens(all, func(t *kv.AccessToken) bool { return machine != "" && t.MachineName() == machine })
	joins := FilterTokens(all, func(t *kv.AccessToken) bool {
		return t.IsJoinToken() && slices.ContainsFunc(own, func(o kv.AccessToken) bool { return t.Creator == kv.TokenUser(o.ID, o.Name) })
	})
	return append(joins, own...)
}

// RevokeTokens revokes tokens. The caller's own token, whose secret is callerToken, is revoked
// last. RevokeTokens continues after an error, and returns the first error.
func RevokeTokens(ctx context.Context, store kv.AccessTokenStore, tokens []kv.AccessToken, callerToken string) (
	revoked, remaining []kv.AccessToken, failure error,
) {
	caller, _ := kv.ParseSecretToken(callerToken) // if callerToken is invalid, the ID matches no token
	isCaller := func(t *kv.AccessToken) bool { return t.ID == caller }
	for _, t := range append(FilterTokens(tokens, func(t *kv.AccessToken) bool { return !isCaller(t) }), FilterTokens(tokens, isCaller)...) {
		if _, err := store.RevokeAccessToken(ctx, t.ID); err == nil || errors.Is(err, kv.ErrTokenNotFound) {
			revoked = append(revoked, t)
		} else {
			remaining, failure = append(remaining, t), cmp.Or(failure, err)
		}
	}
	return revoked, remaining, failure
}
