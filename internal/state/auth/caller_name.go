package auth

import (
	"strings"

	"github.com/concord-kv/concord/internal/layout/trust"
)

// CallerName returns the name under which a caller is counted and is recorded as a creator. name is its [kv.Caller.User].
// A user whose name contains a colon gets the prefix "user:", so that it differs from every other kind of caller.
func CallerName(name string, isUser bool) string {
	if isUser && strings.Contains(name, ":") {
		return "user:" + name
	}
	return trust.Account(name)
}
