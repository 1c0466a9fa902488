package auth

import (
	"slices"

	"github.com/concord-kv/concord/kv"
)

// UsableRoots counts the credentials with which an operator can always log in as root: tokens that
// neither expire nor are suspended, and users with a password. No change may end the last one.
//
// A user without a password needs a client certificate, which the servers may not accept. Such
// users count only if by, the caller that requests the change, has logged in as one.
func (t *Tables) UsableRoots(by *Subject) (count int) {
	certificatesWork := by.IsUser() && by.user != nil && by.user.hash == ""
	for _, u := range t.users {
		canLogIn := u.hash != "" || certificatesWork
		if u.grants.root && canLogIn {
			count++
		}
	}
	for _, a := range t.accessTokens.list {
		if a.isPermanentRoot() {
			count++
		}
	}
	return count
}

// hasPermanentRoot reports whether the user root or a permanent root token other than excluded
// exists. All releases must apply a log entry alike, so the state machine keeps this condition,
// and a member checks [Tables.UsableRoots] before it proposes the entry.
func (t *Tables) hasPermanentRoot(excluded *accessToken) bool {
	if t.UserIsRoot(kv.RootName) {
		return true
	}
	return slices.ContainsFunc(t.accessTokens.list, func(a *accessToken) bool { return a != excluded && a.isPermanentRoot() })
}

func (a *accessToken) isPermanentRoot() bool {
	return a.grants.root && a.expires == 0 && !a.limits.Suspended
}
