package auth

import (
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/concord-kv/concord/kv"
)

// accessToken is an access token. Unlike a change of users or roles, a change of access tokens
// does not increment the auth revision, so other callers stay authenticated.
type accessToken struct {
	id          kv.TokenID
	created     kv.Time
	expires     kv.Time // 0 means never
	deadline    int64   // see [Tables.Deadline]
	label       string  // the name given at creation, or empty
	permissions []kv.Permission
	provenance
	limits kv.TokenLimits
	// The embedded user holds the token's roles and key permissions. Its name is the result of
	// [kv.TokenUser].
	*user
	// lastUsedHour is the [Hour] of the token's last use on this member, or 0. It is not
	// replicated. The pointer is shared by all later versions of [Tables].
	lastUsedHour *atomic.Int64
}

type accessTokens struct {
	list []*accessToken // sorted by ID
	// marks[i] is the short ID ([kv.TokenID.Mark]) of the token list[i]. This separate slice exists
	// because a search in it reads fewer CPU cache lines than a search in list.
	marks []uint64
	// nextExpiry is the earliest expiry time, or math.MaxInt64 if no token expires.
	nextExpiry kv.Time
	// undated is true if a token has a TTL, but no wall-clock deadline yet; see
	// [Tables.WithDeadlines].
	undated bool
}

func newAccessTokens(list []*accessToken) *accessTokens {
	t := &accessTokens{list: list, marks: make([]uint64, len(list)), nextExpiry: math.MaxInt64}
	for i, a := range list {
		t.marks[i] = a.id.Mark()
		if a.expires != 0 {
			t.nextExpiry = min(t.nextExpiry, a.expires)
			if a.deadline == 0 {
				t.undated = true
			}
		}
	}
	return t
}

func (t *Tables) accessTokenByMark(mark uint64) *accessToken {
	if at, ok := slices.BinarySearch(t.accessTokens.marks, mark); ok {
		return t.accessTokens.list[at]
	}
	return nil
}

func (t *Tables) findAccessToken(id kv.TokenID) *accessToken {
	if a := t.accessTokenByMark(id.Mark()); a != nil && a.id == id {
		return a
	}
	return nil
}

// UseAccessToken returns the caller that an access token identifies, and updates the time of the
// token's last use. Pass the current time as an [Hour] value. ok is false if the token does not
// exist.
func (t *Tables) UseAccessToken(id kv.TokenID, hour int64) (c kv.Caller, ok bool) {
	a := t.findAccessToken(id)
	if a == nil {
		return c, false
	}
	if a.lastUsedHour.Load() < hour {
		a.lastUsedHour.Store(hour)
	}
	return kv.Caller{User: a.name, Token: id.Mark()}, true
}

func (t *Tables) accessTokenSubject(name []byte, mark uint64) Subject {
	s := Subject{tables: t, named: true, invalidToken: true}
	if a := t.accessTokenByMark(mark); a != nil && a.name == string(name) {
		s.user = a.user
		s.accessToken = a
		s.revision = t.revision
		s.invalidToken = false
	}
	return s
}

// NextExpiry returns the earliest time at which an access token expires, or
// math.MaxInt64 if none expires.
func (t *Tables) NextExpiry() kv.Time { return t.accessTokens.nextExpiry }

// builtInRoles maps the name of each built-in role to the right that the role grants. An access
// token can always have a built-in role. A user can have a built-in role only after AddRole has
// created that role.
var builtInRoles = map[string]kv.Right{
	kv.ClusterRole:   kv.ManageCluster,
	kv.AuthAdminRole: kv.ManageAuth,
	kv.BackupRole:    kv.TakeBackup,
	kv.TelemetryRole: kv.ReadTelemetry,
}

// CreateAccessToken returns new tables that also contain the access token n, or an error.
// It ignores n.LastUsed.
func (t *Tables) CreateAccessToken(n *kv.AccessToken) (*Tables, error) {
	if err := checkTokenID(n.ID); err != nil {
		return nil, err
	}
	idInUse := t.accessTokenByMark(n.ID.Mark()) != nil
	nameInUse := n.Name != "" && t.labelExists(n.Name)
	if idInUse || nameInUse {
		return nil, kv.ErrTokenExists
	}
	if len(t.accessTokens.list) >= kv.MaxAccessTokens {
		return nil, kv.ErrTooManyTokens
	}
	if err := checkLabel(n.Name); err != nil {
		return nil, err
	}
	roles := slices.Clone(n.Roles)
	slices.Sort(roles)
	roles = slices.Compact(roles)
	size := len(n.Name)
	for _, name := range roles {
		size += len(name)
		if !t.accessTokenRoleExists(name) {
			return nil, kv.ErrRoleNotFound
		}
	}
	var permissions []kv.Permission
	for i := range n.Permissions {
		p := &n.Permissions[i]
		if !validRange(p) {
			return nil, kv.ErrInvalidAuthManagement
		}
		size += len(p.Key) + len(p.End)
		permissions = grant(permissions, clonePermission(*p))
	}
	if count := len(roles) + len(n.Permissions); count > kv.MaxTokenRights || size > kv.MaxTokenBytes {
		return nil, kv.Errorf(kv.InvalidArgument, "access token has %d roles and permissions with a total size of %d bytes, "+
			"but the limits are %d and %d bytes; add a role with these permissions instead",
			count, size, kv.MaxTokenRights, kv.MaxTokenBytes)
	}
	a := newAccessToken(n, roles, permissions)
	a.grants = t.computeGrants(roles, permissions)
	at, _ := slices.BinarySearch(t.accessTokens.marks, n.ID.Mark())
	next := *t
	next.accessTokens = newAccessTokens(slices.Insert(slices.Clone(t.accessTokens.list), at, a))
	return &next, nil
}

// newAccessToken returns an access token without computed permissions; the caller must set grants.
func newAccessToken(n *kv.AccessToken, roles []string, permissions []kv.Permission) *accessToken {
	return &accessToken{
		id: n.ID, created: n.Created, expires: n.Expires, label: n.Name, permissions: permissions,
		user: &user{name: kv.TokenUser(n.ID, n.Name), roles: roles}, lastUsedHour: new(atomic.Int64),
		provenance: provenance{machine: n.Machine, creator: n.Creator, origin: n.Origin},
	}
}

// checkTokenID rejects a token ID whose first eight bytes equal 0 or [kv.NoTokenMark]. A
// [kv.Caller] identifies its token by these bytes, and reserves both values.
func checkTokenID(id kv.TokenID) error {
	if mark := id.Mark(); mark == 0 || mark == kv.NoTokenMark {
		return kv.Errorf(kv.InvalidArgument, "invalid access token ID %v: must be the SHA-256 of a random secret", id)
	}
	return nil
}

// accessTokenRoleExists reports whether role is root, a built-in role, or a role that was
// added. An access token can have only these roles.
func (t *Tables) accessTokenRoleExists(role string) bool {
	_, builtIn := builtInRoles[role]
	return builtIn || role == kv.RootName || t.findRole(role) != nil
}

func (t *Tables) labelExists(name string) bool {
	return slices.ContainsFunc(t.accessTokens.list, func(a *accessToken) bool { return a.label == name })
}

// checkLabel rejects names that cannot be printed on one line.
func checkLabel(name string) error {
	if len(name) > kv.MaxTokenName || !utf8.ValidString(name) ||
		strings.ContainsFunc(name, func(r rune) bool { return r < ' ' || r == 0x7f }) {
		return kv.Errorf(kv.InvalidArgument, "invalid access token name: must be at most %d bytes of UTF-8 without control characters",
			kv.MaxTokenName)
	}
	return nil
}

// RevokeAccessToken returns new tables that do not contain the access token id, or an error.
func (t *Tables) RevokeAccessToken(id kv.TokenID) (*Tables, error) {
	a := t.findAccessToken(id)
	switch {
	case a == nil:
		return nil, kv.ErrTokenNotFound
	case t.enabled && a.grants.root && !t.hasPermanentRoot(a):
		return nil, kv.ErrLastRoot
	}
	return t.withoutAccessTokens(func(other *accessToken) bool { return other == a }), nil
}

// ExpireAccessTokens returns new tables without the access tokens that have expired at
// now, and the IDs of these tokens. If no token has expired, it returns t itself.
func (t *Tables) ExpireAccessTokens(now kv.Time) (*Tables, []kv.TokenID) {
	if now < t.accessTokens.nextExpiry {
		return t, nil
	}
	var expired []kv.TokenID
	remembered := slices.Clone(t.expired)
	next := t.withoutAccessTokens(func(a *accessToken) bool {
		if a.expires == 0 || a.expires > now {
			return false
		}
		expired = append(expired, a.id)
		remembered = appendExpired(remembered, a)
		return true
	})
	next.expired = remembered[max(0, len(remembered)-maxExpired):]
	return next, expired
}

func (t *Tables) withoutAccessTokens(remove func(*accessToken) bool) *Tables {
	next := *t
	next.accessTokens = newAccessTokens(slices.DeleteFunc(slices.Clone(t.accessTokens.list), remove))
	return &next
}

func (t *Tables) replaceAccessToken(old, changed *accessToken) *Tables {
	next, list := *t, slices.Clone(t.accessTokens.list)
	list[slices.Index(list, old)] = changed
	next.accessTokens = newAccessTokens(list)
	return &next
}

const rootTokenLabel = "root"

// Bootstrap returns new tables in which authentication is enabled. They contain the role root and
// an access token that has this role. If t is not in its initial state, Bootstrap returns
// [kv.ErrAuthSetUp].
func (t *Tables) Bootstrap(id kv.TokenID, now kv.Time) (*Tables, error) {
	empty := len(t.users)+len(t.roles)+len(t.accessTokens.list) == 0
	if t.revision != 1 || t.enabled || !empty {
		return nil, kv.ErrAuthSetUp
	}
	next, err := t.With(&Change{Op: AddRole, Role: kv.RootName})
	if err == nil {
		next, err = next.CreateAccessToken(&kv.AccessToken{ID: id, Name: rootTokenLabel, Roles: []string{kv.RootName}, Created: now})
	}
	if err != nil {
		return nil, err
	}
	next.enabled = true
	return next, nil
}

// EnsureRootToken returns tables in which the access token with this ID exists, has the role root,
// does not expire and is not suspended. If this is already true for t, it returns t itself.
func (t *Tables) EnsureRootToken(id kv.TokenID, now kv.Time) (*Tables, error) {
	n := kv.AccessToken{ID: id, Name: rootTokenLabel, Roles: []string{kv.RootName}, Created: now}
	switch a := t.findAccessToken(id); {
	case a != nil && a.isPermanentRoot():
		return t, nil
	case a != nil:
		n.Name = a.label
		t = t.withoutAccessTokens(func(other *accessToken) bool { return other == a })
	case t.labelExists(n.Name):
		n.Name = ""
	}
	return t.CreateAccessToken(&n)
}

// RequiresRoot reports whether only root may make the change c. This keeps a caller with
// [kv.ManageAuth] from becoming root, or from taking root rights away from another user.
func (t *Tables) RequiresRoot(c *Change) bool {
	switch c.Op {
	case Disable:
		return true
	case AddUser, DeleteUser, SetPassword, GrantRole, RevokeRole:
		return c.Name == kv.RootName || c.Role == kv.RootName || t.UserIsRoot(c.Name)
	}
	return c.Role == kv.RootName
}

// UserIsRoot reports whether a user has the role root.
func (t *Tables) UserIsRoot(user string) bool {
	u := t.findUser([]byte(user))
	return u != nil && u.grants.root
}

// AccessTokenIsRoot reports whether an access token has the role root.
func (t *Tables) AccessTokenIsRoot(id kv.TokenID) bool {
	a := t.findAccessToken(id)
	return a != nil && a.grants.root
}

func (a *accessToken) export() kv.AccessToken {
	out := kv.AccessToken{ID: a.id, Name: a.label, Roles: slices.Clone(a.roles), Created: a.created, Expires: a.expires}
	out.Machine = a.machine
	out.Creator = a.creator
	out.Origin = a.origin
	out.Limits = a.limits
	for _, p := range a.permissions {
		out.Permissions = append(out.Permissions, clonePermission(p))
	}
	if hour := a.lastUsedHour.Load(); hour != 0 {
		out.LastUsed = time.Unix(hour*3600, 0)
	}
	return out
}

// Hour returns the number of hours from 1970 to t.
func Hour(t time.Time) int64 { return t.Unix() / 3600 }

// AccessTokens returns the access tokens sorted by name. Tokens without a name are
// last, sorted by ID.
func (t *Tables) AccessTokens() []kv.AccessToken {
	list := make([]kv.AccessToken, len(t.accessTokens.list))
	for i, a := range t.accessTokens.list {
		list[i] = a.export()
	}
	slices.SortStableFunc(list, func(a, b kv.AccessToken) int {
		if (a.Name == "") != (b.Name == "") {
			return strings.Compare(b.Name, a.Name)
		}
		return strings.Compare(a.Name, b.Name)
	})
	return list
}

// CopyLastUsed copies each access token's time of last use from old to t. Call it when t was loaded
// from a snapshot and replaces old.
func (t *Tables) CopyLastUsed(old *Tables) {
	for _, a := range t.accessTokens.list {
		if before := old.findAccessToken(a.id); before != nil {
			a.lastUsedHour.Store(max(a.lastUsedHour.Load(), before.lastUsedHour.Load()))
		}
	}
}

// AccessToken returns the access token with this ID.
func (t *Tables) AccessToken(id kv.TokenID) (kv.AccessToken, bool) {
	a := t.findAccessToken(id)
	if a == nil {
		return kv.AccessToken{}, false
	}
	return a.export(), true
}
