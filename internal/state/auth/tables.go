package auth

import (
	"slices"

	"github.com/concord-kv/concord/kv"
)

// Tables contains users, roles, access tokens, and whether authentication is
// enabled. It is immutable: a change returns new tables, which share the unchanged
// parts. Any goroutine may use it.
type Tables struct {
	enabled      bool
	revision     uint64
	users        []*user // sorted by name
	roles        []*role // sorted by name
	accessTokens *accessTokens
	expired      []ExpiredToken // oldest first
	trusted
}

type user struct {
	name, hash string
	noPassword bool
	roles      []string // sorted
	// credentialsRevision is the auth revision at which the user was created or
	// the password last changed. Logins at an earlier revision are invalid.
	credentialsRevision uint64
	lineage             lineage
	// grants is the union of the roles' permissions.
	grants *grants
}

type role struct {
	name        string
	permissions []kv.Permission // sorted by key
}

// New returns the tables of a new store. The auth revision starts at 1, as in etcd.
func New() *Tables { return &Tables{revision: 1, accessTokens: newAccessTokens(nil)} }

// Enabled reports whether authentication is enabled.
func (t *Tables) Enabled() bool { return t.enabled }

// Revision returns the auth revision. It starts at 1 and increases with each
// change of users, roles and permissions.
func (t *Tables) Revision() uint64 { return t.revision }

// search finds a user or role by name in a sorted list. If the name does not exist, search returns
// the index at which it would be inserted.
func search[E *user | *role](list []E, name string, nameOf func(E) string) (int, bool) {
	return slices.BinarySearchFunc(list, name, func(e E, name string) int {
		switch n := nameOf(e); {
		case n < name:
			return -1
		case n > name:
			return 1
		}
		return 0
	})
}

func userName(u *user) string { return u.name }
func roleName(r *role) string { return r.name }

// findUser returns a user, or nil. It does not call search, because search needs a string, and
// the conversion of name would allocate memory.
func (t *Tables) findUser(name []byte) *user {
	low, high := 0, len(t.users)
	for low < high {
		mid := int(uint(low+high) >> 1)
		if t.users[mid].name < string(name) {
			low = mid + 1
		} else {
			high = mid
		}
	}
	if low < len(t.users) && t.users[low].name == string(name) {
		return t.users[low]
	}
	return nil
}

func (t *Tables) findRole(name string) *role {
	if at, ok := search(t.roles, name, roleName); ok {
		return t.roles[at]
	}
	return nil
}

// User returns a user, or [kv.ErrUserNotFound].
func (t *Tables) User(name string) (kv.User, error) {
	u := t.findUser([]byte(name))
	if u == nil {
		return kv.User{}, kv.ErrUserNotFound
	}
	return kv.User{Name: u.name, NoPassword: u.noPassword, Roles: slices.Clone(u.roles)}, nil
}

// Password returns the hash of a user's password. If the hash is empty, no password is accepted.
func (t *Tables) Password(name string) (hash string, err error) {
	switch u := t.findUser([]byte(name)); {
	case !t.enabled:
		return "", kv.ErrAuthNotEnabled
	case u == nil:
		return "", kv.ErrAuthFailed
	case u.noPassword:
		return "", kv.ErrNoPasswordUser
	default:
		return u.hash, nil
	}
}

// Users returns the user names, sorted.
func (t *Tables) Users() []string {
	names := make([]string, len(t.users))
	for i, u := range t.users {
		names[i] = u.name
	}
	return names
}

// Role returns a role, or [kv.ErrRoleNotFound]. The role root may access all keys, whatever was
// granted to it. For this role, the result therefore always lists a single permission, which covers
// all keys.
func (t *Tables) Role(name string) (kv.AuthRole, error) {
	r := t.findRole(name)
	if r == nil {
		return kv.AuthRole{}, kv.ErrRoleNotFound
	}
	out := kv.AuthRole{Name: r.name}
	if r.name == kv.RootName {
		out.Permissions = []kv.Permission{{Access: kv.ReadWriteAccess, Key: []byte{}, End: []byte{0}}}
		return out, nil
	}
	for _, p := range r.permissions {
		out.Permissions = append(out.Permissions, clonePermission(p))
	}
	return out, nil
}

// Roles returns the role names, sorted.
func (t *Tables) Roles() []string {
	names := make([]string, len(t.roles))
	for i, r := range t.roles {
		names[i] = r.name
	}
	return names
}

// View returns users and roles, including the password hashes.
func (t *Tables) View() kv.AuthView {
	view := kv.AuthView{Enabled: t.enabled, Revision: t.revision}
	for _, u := range t.users {
		user := kv.User{Name: u.name, NoPassword: u.noPassword, Roles: slices.Clone(u.roles)}
		view.Users = append(view.Users, kv.StoredUser{User: user, Hash: u.hash})
	}
	for _, r := range t.roles {
		view.Roles = append(view.Roles, kv.AuthRole{Name: r.name, Permissions: slices.Clone(r.permissions)})
	}
	return view
}

func clonePermission(p kv.Permission) kv.Permission {
	p.Key = slices.Clone(p.Key)
	p.End = slices.Clone(p.End)
	return p
}
