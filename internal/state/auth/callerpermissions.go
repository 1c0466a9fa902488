package auth

import (
	"slices"

	"github.com/concord-kv/concord/kv"
)

// Permissions returns the roles of the caller, and the permissions of these roles and of its access
// token. A caller that may do everything has the role root and no permissions.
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

// TokenCreated returns the time at which the access token of the caller was created, or 0 without a token.
func (s *Subject) TokenCreated() kv.Time {
	if s.accessToken == nil {
		return 0
	}
	return s.accessToken.export().Created
}

// Prefixes returns a function that reports whether the caller has a permission for some key with a prefix.
// With onlyWrites, permissions to read do not count.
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

// HiddenPrefixes returns a function that reports whether a prefix and its settings must be hidden from the caller. A prefix
// is visible with the right [kv.ManageCluster], or with a permission for some key in it.
func (s *Subject) HiddenPrefixes() (hidden func(prefix string) bool, err error) {
	permitted, err := s.Prefixes(false)
	manages := s.CheckRight(kv.ManageCluster) == nil
	return func(prefix string) bool { return !manages && !permitted(prefix) }, err
}
