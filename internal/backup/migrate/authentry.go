package migrate

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// authKind is the type of an authEntry. An entry depends only on entries of lower kinds.
type authKind int

const (
	roleEntry authKind = iota
	permissionEntry
	userEntry
	grantEntry
)

// authEntry identifies a role, a permission of a role, a user, or the grant of a role to a user.
type authEntry struct {
	kind       authKind
	user, role string
	key, end   string
}

// owner returns the user or role that e is, or that it belongs to.
func (e authEntry) owner() authEntry {
	if e.kind == userEntry || e.kind == grantEntry {
		return authEntry{kind: userEntry, user: e.user}
	}
	return authEntry{kind: roleEntry, role: e.role}
}

// isRootAccount reports whether e is the user root, the role root, or the grant that joins them.
func (e authEntry) isRootAccount() bool {
	otherUser := e.user != "" && e.user != kv.RootName
	otherRole := e.role != "" && e.role != kv.RootName
	return !otherUser && !otherRole
}

func (e authEntry) String() string {
	switch {
	case e.kind == roleEntry:
		return fmt.Sprintf("role %q", e.role)
	case e.kind == userEntry:
		return fmt.Sprintf("user %q", e.user)
	case e.kind == grantEntry:
		return fmt.Sprintf("role %q of user %q", e.role, e.user)
	case e.end == "":
		return fmt.Sprintf("permission of role %q for %q", e.role, e.key)
	}
	return fmt.Sprintf("permission of role %q for %q up to %q", e.role, e.key, e.end)
}

// authEntries contains the entries of a store. Only permissions have a value.
type authEntries map[authEntry]kv.Access

func (s authEntries) has(e authEntry) bool {
	_, ok := s[e]
	return ok
}

func (s authEntries) count(kind authKind) (n int64) {
	for e := range s {
		if e.kind == kind {
			n++
		}
	}
	return n
}

// sorted returns the entries in an order in which a store can add them.
func (s authEntries) sorted() []authEntry {
	return slices.SortedFunc(maps.Keys(s), func(a, b authEntry) int {
		return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.user, b.user), cmp.Compare(a.role, b.role),
			cmp.Compare(a.key, b.key), cmp.Compare(a.end, b.end))
	})
}

// without returns the entries that other lacks. It omits the parts of a missing user or role, and
// the root account, which a target needs to enable authentication.
func (s authEntries) without(other authEntries) []authEntry {
	return slices.DeleteFunc(s.sorted(), func(e authEntry) bool {
		owner := e.owner()
		ownerIsListed := e != owner && !other.has(owner) && !owner.isRootAccount()
		return other.has(e) || ownerIsListed || e.isRootAccount()
	})
}

func readAuth(ctx context.Context, store AuthSource) (authEntries, error) {
	entries := authEntries{}
	users, _, err := store.Users(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range users {
		user, _, err := store.User(ctx, name)
		if err != nil {
			return nil, err
		}
		entries[authEntry{kind: userEntry, user: name}] = 0
		for _, role := range user.Roles {
			entries[authEntry{kind: grantEntry, user: name, role: role}] = 0
		}
	}
	roles, _, err := store.AuthRoles(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range roles {
		role, _, err := store.AuthRole(ctx, name)
		if err != nil {
			return nil, err
		}
		entries.addRole(name, role.Permissions)
	}
	return entries, nil
}

func (s authEntries) addRole(name string, permissions []kv.Permission) {
	s[authEntry{kind: roleEntry, role: name}] = 0
	if name == kv.RootName {
		return // root always has all permissions
	}
	for _, p := range permissions {
		e := authEntry{kind: permissionEntry, role: name, key: string(p.Key), end: string(p.End)}
		if s.has(e) && s[e] != p.Access { // a role can list a range twice, and both apply
			p.Access = kv.ReadWriteAccess
		}
		s[e] = p.Access
	}
}
