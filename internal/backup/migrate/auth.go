package migrate

import (
	"context"
	"crypto/rand"
	"fmt"

	"github.com/concord-kv/concord/kv"
)

// AuthSource provides users and roles, as described by [kv.UserStore] and [kv.RoleStore].
type AuthSource interface {
	Users(ctx context.Context) ([]string, kv.Header, error)
	User(ctx context.Context, name string) (kv.User, kv.Header, error)
	AuthRoles(ctx context.Context) ([]string, kv.Header, error)
	AuthRole(ctx context.Context, name string) (kv.AuthRole, kv.Header, error)
}

// AuthStore receives users and roles.
type AuthStore interface {
	kv.UserStore
	kv.RoleStore
}

// AuthSummary counts the copied users, roles and permissions.
type AuthSummary struct {
	// Roles and Users count those of the source. Permissions counts those that were written.
	Roles, Permissions, Users int64
	// NewUsers lists the users that CopyAuth created.
	NewUsers []string
	// Disabled lists those of them whose passwords are disabled until someone sets them. The others
	// log in only with certificates.
	Disabled []string
}

// CopyAuth gives the target the users, roles, grants and permissions of the source. It keeps those
// that only the target has, and does not enable authentication.
func CopyAuth(ctx context.Context, from AuthSource, to AuthStore) (sum AuthSummary, err error) {
	source, target, err := readBoth(ctx, from, to)
	if err != nil {
		return sum, err
	}
	for _, e := range source.sorted() {
		access, exists := target[e]
		if exists && access == source[e] {
			continue
		}
		// A new permission does not replace the old one if another range has the same first key.
		if exists {
			if _, err := to.RevokePermission(ctx, e.role, []byte(e.key), []byte(e.end)); err != nil {
				return sum, fmt.Errorf("replace the %v: %w", e, err)
			}
		}
		if err := addEntry(ctx, from, to, e, source[e], &sum); err != nil {
			return sum, fmt.Errorf("add the %v: %w", e, err)
		}
	}
	sum.Roles = source.count(roleEntry)
	sum.Users = source.count(userEntry)
	return sum, nil
}

func addEntry(ctx context.Context, from AuthSource, to AuthStore, e authEntry, access kv.Access, sum *AuthSummary) (err error) {
	switch e.kind {
	case roleEntry:
		_, err = to.AddRole(ctx, e.role)
	case permissionEntry:
		_, err = to.GrantPermission(ctx, e.role, kv.Permission{Access: access, Key: []byte(e.key), End: []byte(e.end)})
		sum.Permissions++
	case userEntry:
		err = addUser(ctx, from, to, e.user, sum)
	case grantEntry:
		_, err = to.GrantRole(ctx, e.user, e.role)
	}
	return err
}

// addUser creates a user without a usable password. An unknown password would count as a credential
// in the guard of the last root credential.
func addUser(ctx context.Context, from AuthSource, to AuthStore, name string, sum *AuthSummary) error {
	user, _, err := from.User(ctx, name)
	if err != nil {
		return err
	}
	// AddUser would accept an empty password as a valid one.
	if _, err := to.AddUser(ctx, kv.NewUser{Name: name, Password: rand.Text(), NoPassword: user.NoPassword}); err != nil {
		return err
	}
	sum.NewUsers = append(sum.NewUsers, name)
	if user.NoPassword {
		return nil
	}
	sum.Disabled = append(sum.Disabled, name)
	_, err = to.SetPassword(ctx, name, "")
	return err
}

// CompareAuth names the users, roles, grants and permissions in which two stores differ.
func CompareAuth(ctx context.Context, from, to AuthSource) (differences []string, err error) {
	source, target, err := readBoth(ctx, from, to)
	if err != nil {
		return nil, err
	}
	for _, e := range target.without(source) {
		differences = append(differences, fmt.Sprintf("only the target has the %v", e))
	}
	for _, e := range source.without(target) {
		differences = append(differences, fmt.Sprintf("only the source has the %v", e))
	}
	for _, e := range source.sorted() {
		if target.has(e) && target[e] != source[e] {
			differences = append(differences, fmt.Sprintf("the target has another access type in the %v", e))
		}
	}
	return differences, nil
}

func readBoth(ctx context.Context, from, to AuthSource) (source, target authEntries, err error) {
	if source, err = readAuth(ctx, from); err != nil {
		return nil, nil, fmt.Errorf("read the source: %w", err)
	}
	if target, err = readAuth(ctx, to); err != nil {
		return nil, nil, fmt.Errorf("read the target: %w", err)
	}
	return source, target, nil
}
