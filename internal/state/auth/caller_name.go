package auth

import "strings"

// CallerName returns the name under which a caller is counted and is recorded as a creator. user is its [kv.Caller.User].
// A user whose name contains a colon gets the prefix "user:", so that it differs from every access token and address.
func CallerName(user string, isAccessToken bool) string {
	if !isAccessToken && strings.Contains(user, ":") {
		return "user:" + user
	}
	return user
}
