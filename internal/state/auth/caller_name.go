package auth

import (
	"strings"

	"github.com/concord-kv/concord/internal/layout/trust"
)

// CallerName converts a [kv.Caller.User] to the name under which the caller is recorded, in
// statistics and as the creator of tokens and leases.
//
// A user name with a colon gets the prefix "user:". Otherwise a user named "token:ci" would look
// like the access token "ci".
func CallerName(name string, isUser bool) string {
	if isUser && strings.Contains(name, ":") {
		return "user:" + name
	}
	return trust.Account(name)
}
