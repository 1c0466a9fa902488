package auth

import (
	"slices"

	"github.com/concord-kv/concord/kv"
)

// Subject is a caller with its permissions. All permission checks are methods of Subject. The
// zero Subject is the program that embeds the member, and may do everything.
type Subject struct {
	// tables is nil for the zero Subject and while authentication is disabled.
	tables *Tables
	// user holds the roles and permissions of the caller: those of its user account, or of its
	// access token. It is nil if the caller names a user that does not exist.
	user        *user
	accessToken *accessToken // nil if the caller did not use an access token
	external    *LoginToken  // nil without an external login
	// revision is the auth revision at which the caller authenticated. It is 0
	// for an anonymous caller, and for an access token that does not exist.
	revision uint64
	named    bool // whether the caller has a name
	// invalidToken is true if the caller's token is unknown, has expired, or belongs to another
	// user. It is also true if the user was deleted or has a new password.
	invalidToken bool
}

// Subject returns the permissions of a user who has logged in with a password. The revision is the
// auth revision at the time of the login. An empty name means an anonymous caller.
func (t *Tables) Subject(name []byte, revision uint64) Subject {
	switch {
	case !t.enabled:
		return Subject{}
	case len(name) == 0:
		return Subject{tables: t}
	}
	return Subject{tables: t, user: t.findUser(name), revision: revision, named: true}
}

// Credentials identify a caller that uses a token. Name is the caller's name, and Mark is the short
// ID of the token ([kv.TokenID.Mark]). Revision is the auth revision at which the password was
// checked, or 0 if it is not known.
type Credentials struct {
	Name     []byte
	Revision uint64
	Mark     uint64
}

// TokenSubject returns the permissions of a client that has sent a login token or an access token.
// The token argument is the stored login token with the short ID c.Mark, or nil if there is none.
func (t *Tables) TokenSubject(c Credentials, token *LoginToken, now kv.Time) Subject {
	s := t.Subject(c.Name, c.Revision)
	if s.tables == nil {
		return s
	}
	if token == nil && c.Revision == 0 && s.named {
		return t.accessTokenSubject(c.Name, c.Mark)
	}
	s.invalidToken = token == nil || now >= token.Deadline || token.User != string(c.Name)
	if s.invalidToken {
		return s
	}
	// As in etcd, a login token stays valid when the auth revision changes, but not when the user's
	// password changes.
	s.revision = token.Revision
	s.invalidToken = s.user == nil || s.credentialsChanged()
	if !s.invalidToken {
		s.revision = t.revision
	}
	return s
}

// Restricted reports whether at least one operation is forbidden for the caller s.
func (s *Subject) Restricted() bool {
	if s.tables == nil {
		return false
	}
	if s.user == nil || !s.user.grants.root {
		return true
	}
	return s.invalidToken || s.outdated() || s.Limits().Suspended
}

// IsUser reports whether the caller has authenticated as a user, and not with an access token or an
// external identity.
func (s *Subject) IsUser() bool { return s.revision != 0 && s.accessToken == nil && s.external == nil }

// outdated reports whether users, roles or permissions have changed since the caller
// authenticated. It returns true if s.revision is 0.
func (s *Subject) outdated() bool { return s.revision < s.tables.revision }

// CheckKeys returns nil if the caller may read or write all keys in the range from
// key to end. Otherwise it returns [kv.ErrInvalidAuthToken], [kv.ErrUserEmpty],
// [kv.ErrAuthOldRevision], [kv.ErrTokenSuspended] or [kv.ErrPermissionDenied].
func (s *Subject) CheckKeys(a kv.Access, key, end []byte) error {
	switch {
	case s.tables == nil:
		return nil
	case s.invalidToken:
		return kv.ErrInvalidAuthToken
	case s.revision == 0:
		return kv.ErrUserEmpty
	case s.outdated():
		return kv.ErrAuthOldRevision
	}
	return s.checkGrants(a, key, end)
}

func (s *Subject) checkGrants(a kv.Access, key, end []byte) error {
	if s.user == nil {
		return kv.ErrPermissionDenied
	}
	if s.Limits().Suspended {
		return kv.ErrTokenSuspended
	}
	g := s.user.grants
	list := g.read
	if a == kv.WriteAccess {
		list = g.write
	}
	if g.root || covers(list, key, end) {
		return nil
	}
	return kv.ErrPermissionDenied
}

// CheckWatch returns nil if a watch that [Subject.CheckKeys] allowed may continue.
// The watch ends in these cases:
//   - The caller lost the permission for the keys.
//   - The user was deleted or created again, or its password changed.
//   - The caller's access token expired, or was revoked or suspended.
//   - The caller's external login has ended.
//
// It continues after other changes of users and roles, and after a login token
// expired or was revoked.
func (s *Subject) CheckWatch(a kv.Access, key, end []byte) error {
	switch {
	case s.tables == nil:
		return nil
	case s.invalidToken && s.revision == 0:
		return kv.ErrInvalidAuthToken
	case s.revision == 0:
		return kv.ErrUserEmpty
	case s.credentialsChanged():
		return kv.ErrInvalidAuthToken
	}
	return s.checkGrants(a, key, end)
}

func (s *Subject) credentialsChanged() bool {
	return s.user != nil && s.revision < s.user.credentialsRevision
}

// CheckRight returns nil if the caller has the privilege r, which is not tied to specific keys.
//
// Two rules are as in etcd: an outdated auth revision is accepted, and [kv.AnyUser] does not
// require an existing user. Unlike etcd, CheckRight rejects a login from before the user's last
// password change.
func (s *Subject) CheckRight(r kv.Right) error {
	switch {
	case s.tables == nil:
		return nil
	case !s.named:
		return kv.ErrUserEmpty
	case s.invalidToken || s.credentialsChanged():
		return kv.ErrInvalidAuthToken
	case s.Limits().Suspended:
		return kv.ErrTokenSuspended
	case s.user == nil && r != kv.AnyUser:
		return kv.ErrUserNotFound
	case s.user == nil && s.outdated(): // the user may have been deleted
		return kv.ErrInvalidAuthToken
	case r == kv.AnyUser || s.user.grants.root || s.user.grants.rights&(1<<r) != 0:
		return nil
	}
	return kv.ErrPermissionDenied
}

// IsRoot reports whether the caller has the role root. It does not matter whether users or roles
// have changed since the caller authenticated.
//
// As in etcd, lease operations by root skip the permission checks for the attached keys.
func (s *Subject) IsRoot() bool {
	if s.tables == nil {
		return true
	}
	return s.user != nil && s.user.grants.root && s.CheckRight(kv.AnyUser) == nil
}

// CheckReadUser returns nil if the caller may read the roles of a user. Every user may read its own
// roles. To read the roles of another user, the caller needs [kv.ManageAuth].
func (s *Subject) CheckReadUser(name string) error {
	err := s.CheckRight(kv.ManageAuth)
	isUser := s.accessToken == nil && s.external == nil
	if isUser && s.hasValidCredentials() && s.user.name == name {
		return nil
	}
	return err
}

// hasValidCredentials reports whether the caller exists, and its token or password is still valid.
func (s *Subject) hasValidCredentials() bool {
	return s.user != nil && !s.invalidToken && !s.credentialsChanged()
}

// CheckReadAccessTokens says which access tokens the caller may read. If both results are nil, the
// caller may read all tokens. If a token is returned, the caller may read only that token, which is
// its own. An error means no access.
func (s *Subject) CheckReadAccessTokens() (own *kv.AccessToken, err error) {
	if err = s.CheckRight(kv.ManageAuth); err != nil && s.accessToken != nil {
		t := s.accessToken.export()
		return &t, nil
	}
	return nil, err
}

// CheckExplain returns nil if the caller may call [Tables.Explain] with q. Every caller may request
// its own permissions. To request those of someone else, the caller needs [kv.ManageAuth].
func (s *Subject) CheckExplain(q *kv.AccessQuery) error {
	if q.User == "" && s.accessToken != nil && s.accessToken.id == q.Token {
		return nil
	}
	return s.CheckReadUser(q.User)
}

// CheckReadRole returns nil if the caller may read a role. Every caller may read the roles that it
// has. To read any other role, the caller needs [kv.ManageAuth].
func (s *Subject) CheckReadRole(name string) error {
	err := s.CheckRight(kv.ManageAuth)
	if s.hasValidCredentials() && slices.Contains(s.user.roles, name) {
		return nil
	}
	return err
}

// IsCurrent reports whether users, roles and permissions are still the same in t as in the
// tables from which s was created.
func (s *Subject) IsCurrent(t *Tables) bool {
	if s.tables == t {
		return true
	}
	return s.tables != nil && s.tables.enabled == t.enabled && s.tables.revision == t.revision
}
