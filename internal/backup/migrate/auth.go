package migrate

import (
	"context"
	"crypto/rand"
	"fmt"

	"github.com/concord-kv/concord/kv"
)

// AuthStore provides users and roles.
type AuthStore interface {
	kv.UserStore
	kv.RoleStore
}

// AuthSummary counts the copied users, roles and permissions.
type AuthSummary struct {
	// Roles and Users count those of the source. Permissions counts those that were written.
	Roles, Permissions, Users int64
	// NewUsers lists the users that CopyAuth created. Their passwords are random and unknown,
	// because etcd does not return passwords.
	NewUsers []string
}

// CopyAuth gives the target the users, roles, grants and permissions of the source. It keeps those
// that only the target has, and does not enable authentication.
func CopyAuth(ctx context.Context, from, to AuthStore) (sum AuthSummary, err error) {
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
		if err := addEntry(ctx, to, e, source[e], &sum); err != nil {
			return sum, fmt.Errorf("add the %v: %w", e, err)
		}
	}
	sum.Roles = source.count(roleEntry)
	sum.Users = source.count(userEntry)
	return sum, nil
}

func addEntry(ctx context.Context, to AuthStore, e authEntry, access kv.Access, sum *AuthSummary) (err error) {
	switch e.kind {
	case roleEntry:
		_, err = to.AddRole(ctx, e.role)
	case permissionEntry:
		_, err = to.GrantPermission(ctx, e.role, kv.Permission{Access: access, Key: []byte(e.key), End: []byte(e.end)})
		sum.Permissions++
	case userEntry:
		_, err = to.AddUser(ctx, kv.NewUser{Name: e.user, Password: rand.Text()})
		sum.NewUsers = append(sum.NewUsers, e.user)
	case grantEntry:
		_, err = to.GrantRole(ctx, e.user, e.role)
	}
	return err
}

// CompareAuth names the users, roles, grants and permissions in which two stores differ.
func CompareAuth(ctx context.Context, from, to AuthStore) (differences []string, err error) {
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

func readBoth(ctx context.Context, from, to AuthStore) (source, target authEntries, err error) {
	if source, err = readAuth(ctx, from); err != nil {
		return nil, nil, fmt.Errorf("read the source: %w", err)
	}
	if target, err = readAuth(ctx, to); err != nil {
		return nil, nil, fmt.Errorf("read the target: %w", err)
	}
	return source, target, nil
}
