package auth

import (
	"slices"

	"github.com/concord-kv/concord/kv"
)

// Permissions returns the caller's roles, and all permissions from these roles and from its access
// token. For a caller with unlimited access, the roles include "root" and the list of permissions
// is empty.
func (s *Subject) Permissions() (roles []string, permissions []kv.Permission, err error) {
	switch err := s.CheckRight(kv.AnyUser); {
	case err != nil:
		return nil, nil, err
	case s.tables == nil:
		return []string{kv.RootName}, nil, nil
	case s.user == nil: // a certificate with a name that is not a user
		return nil, nil, nil
	case s.user.grants.root:
		return slices.Clone(s.user.roles), nil, nil
	}
	if s.accessToken != nil {
		permissions = s.accessToken.export().Permissions
	}
	for _, name := range s.user.roles {
		if role, err := s.tables.Role(name); err == nil { // a token can have a predefined role that was not added
			permissions = append(permissions, role.Permissions...)
		}
	}
	return slices.Clone(s.user.roles), permissions, nil
}

// TokenCreated returns the creation time of the caller's access token, or 0 if the caller uses no
// access token.
func (s *Subject) TokenCreated() kv.Time {
	if s.accessToken == nil {
		return 0
	}
	return s.accessToken.export().Created
}

// Prefixes returns a function that reports whether the caller may access at least one key that
// starts with a given prefix. If onlyWrites is true, the function ignores read-only permissions.
func (s *Subject) Prefixes(onlyWrites bool) (permitted func(prefix string) bool, err error) {
	roles, permissions, err := s.Permissions()
	return func(prefix string) bool {
		if slices.Contains(roles, kv.RootName) {
			return true
		}
		return slices.ContainsFunc(permissions, func(p kv.Permission) bool {
			if onlyWrites && p.Access == kv.ReadAccess {
				return false
			}
			return kv.OverlapsPrefix(p.Key, p.End, prefix)
		})
	}, err
}

// HiddenPrefixes returns a function that reports whether to hide a key prefix and its settings from
// the caller. A prefix is visible if the caller may access at least one key under it. The
// [kv.ManageCluster] right makes all prefixes visible.
func (s *Subject) HiddenPrefixes() (hidden func(prefix string) bool, err error) {
	permitted, err := s.Prefixes(false)
	manages := s.CheckRight(kv.ManageCluster) == nil
	return func(prefix string) bool { return !manages && !permitted(prefix) }, err
}
