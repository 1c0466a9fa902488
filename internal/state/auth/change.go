package auth

import (
	"bytes"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// Op is the type of a [Change]. The numbers are part of the log format.
type Op uint8

// These operations change users, roles, permissions, or whether authentication is enabled. The
// comment on each line lists the fields of [Change] that the operation uses.
const (
	Enable Op = iota + 1
	Disable
	AddUser          // Name, Hash, NoPassword
	DeleteUser       // Name
	SetPassword      // Name, Hash
	GrantRole        // Name (of the user), Role
	RevokeRole       // Name (of the user), Role
	AddRole          // Role
	DeleteRole       // Role
	GrantPermission  // Role, Permission
	RevokePermission // Role, Permission (Access is ignored)
)

// LastOp is the highest valid Op.
const LastOp = RevokePermission

// Change is a change of users, roles, permissions, or whether authentication is enabled.
type Change struct {
	Op         Op
	Name, Role string
	// Hash is the hash of the password. If it is empty, no password is accepted.
	Hash       string
	NoPassword bool
	Permission kv.Permission
}

const maxHashBytes = 1 << 10

// With applies the change c and returns the new tables, or an error. If c has no effect, it returns
// t itself. As in etcd, every change except Enable increments the revision.
func (t *Tables) With(c *Change) (*Tables, error) {
	if len(c.Name) > kv.MaxAuthName || len(c.Role) > kv.MaxAuthName {
		return nil, kv.ErrAuthNameTooLong
	}
	if len(c.Hash) > maxHashBytes {
		return nil, kv.Errorf(kv.InvalidArgument, "invalid password hash of %d bytes: at most %d are allowed", len(c.Hash), maxHashBytes)
	}
	next := *t // the methods below change this copy
	next.revision++
	switch c.Op {
	case Enable, Disable:
		return next.setEnabled(t, c.Op == Enable)
	case AddUser:
		return next.addUser(c)
	case DeleteUser, SetPassword, GrantRole, RevokeRole:
		return next.changeUser(t, c)
	case AddRole:
		return next.addRole(c.Role)
	case DeleteRole:
		return next.deleteRole(c.Role)
	case GrantPermission:
		if !validRange(&c.Permission) {
			return nil, kv.ErrInvalidAuthManagement
		}
		return next.changeRole(c.Role, func(list []kv.Permission) ([]kv.Permission, error) {
			return grant(list, clonePermission(c.Permission)), nil
		})
	case RevokePermission:
		return next.changeRole(c.Role, func(list []kv.Permission) ([]kv.Permission, error) {
			return revoke(list, &c.Permission)
		})
	}
	return nil, kv.Errorf(kv.InvalidArgument, "unknown kind %d of a change to users or roles", c.Op)
}

func (t *Tables) setEnabled(old *Tables, enabled bool) (*Tables, error) {
	if old.enabled == enabled {
		return old, nil
	}
	if enabled {
		t.revision = old.revision
		switch root := t.findUser([]byte(kv.RootName)); {
		case t.hasPermanentRoot(nil):
		case root == nil:
			return nil, kv.ErrRootUserNotFound
		case !slices.Contains(root.roles, kv.RootName):
			return nil, kv.ErrRootRoleNotGranted
		}
	}
	t.enabled = enabled
	return t, nil
}

func (t *Tables) addUser(c *Change) (*Tables, error) {
	if c.Name == "" {
		return nil, kv.ErrUserEmpty
	}
	at, ok := search(t.users, c.Name, userName)
	if ok {
		return nil, kv.ErrUserExists
	}
	u := &user{name: c.Name, hash: c.Hash, noPassword: c.NoPassword, credentialsRevision: t.revision, grants: &grants{}}
	if u.noPassword {
		u.hash = ""
	}
	t.users = slices.Insert(slices.Clone(t.users), at, u)
	return t, nil
}

// changeUser changes or deletes a user.
func (t *Tables) changeUser(old *Tables, c *Change) (*Tables, error) {
	revokesRoot := c.Op == RevokeRole && c.Role == kv.RootName
	endsRootAccess := c.Op == DeleteUser || revokesRoot
	if t.enabled && c.Name == kv.RootName && endsRootAccess {
		return nil, kv.ErrInvalidAuthManagement
	}
	at, ok := search(t.users, c.Name, userName)
	if !ok {
		return nil, kv.ErrUserNotFound
	}
	t.users = slices.Clone(t.users)
	if c.Op == DeleteUser {
		t.users = slices.Delete(t.users, at, at+1)
		return t, nil
	}
	u := *t.users[at]
	t.users[at] = &u
	if c.Op == SetPassword {
		u.credentialsRevision = t.revision
		if !u.noPassword {
			u.hash = c.Hash
		}
		return t, nil
	}
	roleAt, hasRole := slices.BinarySearch(u.roles, c.Role)
	switch {
	case c.Op == RevokeRole && !hasRole:
		return nil, kv.ErrRoleNotGranted
	case c.Op == RevokeRole:
		u.roles = slices.Delete(slices.Clone(u.roles), roleAt, roleAt+1)
	case c.Role != kv.RootName && t.findRole(c.Role) == nil:
		return nil, kv.ErrRoleNotFound
	case hasRole:
		return old, nil
	default:
		u.roles = slices.Insert(slices.Clone(u.roles), roleAt, c.Role)
	}
	u.grants = t.computeGrants(u.roles, nil)
	return t, nil
}

// addRole adds a role without permissions. No user needs an update: even if a role with this name
// existed before, deleteRole has removed it from all users.
func (t *Tables) addRole(name string) (*Tables, error) {
	if name == "" {
		return nil, kv.ErrRoleEmpty
	}
	at, ok := search(t.roles, name, roleName)
	if ok {
		return nil, kv.ErrRoleExists
	}
	t.roles = slices.Insert(slices.Clone(t.roles), at, &role{name: name})
	return t, nil
}

func (t *Tables) deleteRole(name string) (*Tables, error) {
	if t.enabled && name == kv.RootName {
		return nil, kv.ErrInvalidAuthManagement
	}
	at, ok := search(t.roles, name, roleName)
	if !ok {
		return nil, kv.ErrRoleNotFound
	}
	t.roles = slices.Delete(slices.Clone(t.roles), at, at+1)
	t.updateGrants(name, true)
	return t, nil
}

func (t *Tables) changeRole(name string, change func([]kv.Permission) ([]kv.Permission, error)) (*Tables, error) {
	at, ok := search(t.roles, name, roleName)
	if !ok {
		return nil, kv.ErrRoleNotFound
	}
	list, err := change(slices.Clone(t.roles[at].permissions))
	if err != nil {
		return nil, err
	}
	t.roles = slices.Clone(t.roles)
	t.roles[at] = &role{name: name, permissions: list}
	t.updateGrants(name, false)
	return t, nil
}

// updateGrants recomputes the permissions of all users, access tokens and rules that have a changed
// role. If the role was deleted, it also removes the role from them.
func (t *Tables) updateGrants(role string, deleted bool) {
	cache := grantsCache{}
	users := slices.Clone(t.users)
	for i, old := range users {
		if u := old.copyForRoleChange(role, deleted); u != nil {
			u.grants = cache.grantsFor(t, u.roles)
			users[i] = u
		}
	}
	t.users = users
	tokens := slices.Clone(t.accessTokens.list)
	for i, old := range tokens {
		if u := old.copyForRoleChange(role, deleted); u != nil {
			u.grants = t.computeGrants(u.roles, old.permissions)
			a := *old
			a.user = u
			tokens[i] = &a
		}
	}
	t.accessTokens = newAccessTokens(tokens)
	t.editRules(func(r *rule) bool {
		r.Roles = slices.DeleteFunc(slices.Clone(r.Roles), func(name string) bool { return deleted && name == role })
		return true
	})
}

// copyForRoleChange copies the user u after a role was changed or deleted. A deleted role is
// removed from the copy. The result is nil if u does not have the role.
func (u *user) copyForRoleChange(role string, deleted bool) *user {
	at, ok := slices.BinarySearch(u.roles, role)
	if !ok {
		return nil
	}
	next := *u
	if deleted {
		next.roles = slices.Delete(slices.Clone(u.roles), at, at+1)
	}
	return &next
}

// validRange reports whether a permission has a known access type and contains at least one key.
func validRange(p *kv.Permission) bool {
	containsKey := len(p.End) == 0 || kv.FromKey(p.End) || bytes.Compare(p.Key, p.End) < 0
	return p.Access <= kv.ReadWriteAccess && len(p.Key) > 0 && containsKey
}

// grant adds a permission to a list that is sorted by key, or updates the permission with the same
// range.
func grant(list []kv.Permission, p kv.Permission) []kv.Permission {
	at, _ := slices.BinarySearchFunc(list, p.Key, func(q kv.Permission, key []byte) int { return bytes.Compare(q.Key, key) })
	// Update the permission if it is already in the list. Like etcd's RoleGrantPermission
	// (server/auth/store.go), look only at the first entry with the same start key. If this misses
	// a later match, the range is listed twice, and both entries apply.
	if at < len(list) && sameRange(&list[at], &p) {
		list[at].Access = p.Access
		return list
	}
	for at < len(list) && bytes.Equal(list[at].Key, p.Key) {
		at++
	}
	return slices.Insert(list, at, p)
}

func revoke(list []kv.Permission, p *kv.Permission) ([]kv.Permission, error) {
	before := len(list)
	list = slices.DeleteFunc(list, func(q kv.Permission) bool { return sameRange(&q, p) })
	if len(list) == before {
		return nil, kv.ErrPermissionNotGranted
	}
	return list, nil
}

func sameRange(a, b *kv.Permission) bool {
	return bytes.Equal(a.Key, b.Key) && bytes.Equal(a.End, b.End)
}
