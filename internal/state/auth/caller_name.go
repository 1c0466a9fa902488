package auth

import (
	"strings"

	"github.com/concord-kv/concord/internal/layout/trust"
)

// CallerName returns the name that identifies a caller in counters and in the records of who created a token or lease. The argument
// name is the [kv.Caller.User]. If the name of a user contains a colon, CallerName adds the prefix "user:", so that the user cannot be
// confused with another kind of caller, such as "token:ci".
func CallerName(name string, isUser bool) string {
	if isUser && strings.Contains(name, ":") {
		return "user:" + name
	}
	return trust.Account(name)
}
