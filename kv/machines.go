package kv

import (
	"slices"
	"strings"
)

// Prefixes of the names of the access tokens that are created when a machine is set up.
const (
	// MachineTokenPrefix is the name prefix of a machine's root token, as in "machine-n1" for the machine n1. If that name is taken,
	// the ID of the new token is appended.
	MachineTokenPrefix = "machine-"
	// JoinTokenPrefix is the name prefix of the access tokens that represent a join token. The cluster stores one such access token for
	// each permitted use of the join token.
	JoinTokenPrefix = "join-"
	// JoiningTokenPrefix starts the name of a placeholder token. Such a token has no permissions, and only reserves the name of a new
	// machine.
	JoiningTokenPrefix = "joining-"
)

func (t *AccessToken) isRoot() bool { return slices.Contains(t.Roles, RootName) }

// unrecorded reports whether t is a permanent root token for which the cluster has recorded neither a machine nor a creator.
func (t *AccessToken) unrecorded() bool {
	return t.Machine == "" && t.Creator == "" && t.Expires == 0 && t.isRoot()
}

// MachineName returns the name of the machine that has t as its root token, or "" for other tokens. Tokens created below feature level
// 3 do not record their machine, so the result then comes from the token's name.
func (t *AccessToken) MachineName() string {
	if name, ok := strings.CutPrefix(t.Name, MachineTokenPrefix); ok && t.unrecorded() {
		return strings.TrimSuffix(name, "-"+t.ID.String())
	}
	return t.Machine
}

// OfFirstMachine reports whether t is assumed to belong to the machine that created the cluster. This applies to the initial token,
// named "root", if no machine or creator is recorded for it.
func (t *AccessToken) OfFirstMachine() bool { return t.Name == RootName && t.unrecorded() }

// IsJoinToken reports whether t allows one machine to join the cluster. A join token for n machines is stored as n such access tokens.
func (t *AccessToken) IsJoinToken() bool {
	return strings.HasPrefix(t.Name, JoinTokenPrefix) && t.Expires != 0 && t.isRoot()
}
