package kv

import (
	"slices"
	"strings"
)

// Prefixes of the names of the access tokens that are created when a machine is set up.
const (
	// MachineTokenPrefix is the name prefix of a machine's root token, as in "machine-n1" for the
	// machine n1. If that name is taken, the ID of the new token is appended.
	MachineTokenPrefix = "machine-"
	// JoinTokenPrefix starts the names under which join tokens are stored. A join token that may be
	// used three times is stored as three access tokens.
	JoinTokenPrefix = "join-"
	// JoiningTokenPrefix starts the name of a placeholder token, which reserves a name for a host
	// that is joining the cluster. The token has no permissions.
	JoiningTokenPrefix = "joining-"
)

func (t *AccessToken) isRoot() bool { return slices.Contains(t.Roles, RootName) }

// unrecorded reports whether t is a permanent root token whose host and creator are both unknown.
func (t *AccessToken) unrecorded() bool {
	return t.Machine == "" && t.Creator == "" && t.Expires == 0 && t.isRoot()
}

// MachineName returns the name of the host for which this root token was created, or "" for other
// tokens.
//
// Tokens created below feature level 3 have an empty Machine field. Their name is used instead:
// "machine-n1" gives "n1".
func (t *AccessToken) MachineName() string {
	if name, ok := strings.CutPrefix(t.Name, MachineTokenPrefix); ok && t.unrecorded() {
		return strings.TrimSuffix(name, "-"+t.ID.String())
	}
	return t.Machine
}

// OfFirstMachine reports whether t appears to be the token of the host that created the cluster.
// That is a permanent root token with the name "root" and empty Machine and Creator fields.
func (t *AccessToken) OfFirstMachine() bool { return t.Name == RootName && t.unrecorded() }

// IsJoinToken reports whether t allows one machine to join the cluster. Inviting three machines,
// for example, stores three such tokens.
func (t *AccessToken) IsJoinToken() bool {
	return strings.HasPrefix(t.Name, JoinTokenPrefix) && t.Expires != 0 && t.isRoot()
}
