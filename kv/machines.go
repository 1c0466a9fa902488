package kv

import (
	"slices"
	"strings"
)

// Prefixes of the names of the access tokens that are created when a machine is set up.
const (
	// MachineTokenPrefix starts the name of a machine's root token. The name of the machine follows. If another token already had the
	// resulting name, the ID of the new token is appended.
	MachineTokenPrefix = "machine-"
	// JoinTokenPrefix starts the name of an access token that represents one use of a join token.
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

// MachineName returns the name of a machine if t is the root token of that machine, and otherwise "". For a token that was created below
// feature level 3, the result is derived from the name of the token.
func (t *AccessToken) MachineName() string {
	if name, ok := strings.CutPrefix(t.Name, MachineTokenPrefix); ok && t.unrecorded() {
		return strings.TrimSuffix(name, "-"+t.ID.String())
	}
	return t.Machine
}

// OfFirstMachine reports whether t is the first root token of a cluster, and the cluster has not recorded to which machine t belongs.
func (t *AccessToken) OfFirstMachine() bool { return t.Name == RootName && t.unrecorded() }

// IsJoinToken reports whether t is an access token that represents one use of a join token, with which a machine joins the cluster.
func (t *AccessToken) IsJoinToken() bool {
	return strings.HasPrefix(t.Name, JoinTokenPrefix) && t.Expires != 0 && t.isRoot()
}
