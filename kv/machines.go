package kv

import (
	"slices"
	"strings"
)

// The beginnings of the names of access tokens that the setup of machines creates.
const (
	// MachineTokenPrefix is followed by the name of a machine, and by the ID of the token if that name was taken.
	MachineTokenPrefix = "machine-"
	// JoinTokenPrefix starts the name of one use of a join token.
	JoinTokenPrefix = "join-"
	// JoiningTokenPrefix starts the name of a token without permissions that reserves the name of a new machine.
	JoiningTokenPrefix = "joining-"
)

func (t *AccessToken) isRoot() bool { return slices.Contains(t.Roles, RootName) }

// unrecorded reports whether t is a permanent root token for which the cluster has recorded neither a machine nor a creator.
func (t *AccessToken) unrecorded() bool {
	return t.Machine == "" && t.Creator == "" && t.Expires == 0 && t.isRoot()
}

// MachineName returns the machine whose root token t is, or "". For a token that was created below feature
// level 3, the result depends on its name.
func (t *AccessToken) MachineName() string {
	if name, ok := strings.CutPrefix(t.Name, MachineTokenPrefix); ok && t.unrecorded() {
		return strings.TrimSuffix(name, "-"+t.ID.String())
	}
	return t.Machine
}

// OfFirstMachine reports whether t is the first root token of a cluster, and does not record its machine.
func (t *AccessToken) OfFirstMachine() bool { return t.Name == RootName && t.unrecorded() }

// IsJoinToken reports whether t represents one use of a join token.
func (t *AccessToken) IsJoinToken() bool {
	return strings.HasPrefix(t.Name, JoinTokenPrefix) && t.Expires != 0 && t.isRoot()
}
