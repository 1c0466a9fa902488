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

// AuthSummary describes the results of an [AuthCopier].
type AuthSummary struct {
	// Roles and Users count those of the source. Permissions counts those that were written.
	Roles, Permissions, Users int64
	// NewUsers lists the users that were created. Their passwords are random and unknown, because
	// etcd does not return passwords.
	NewUsers []string
	// Revoked names the grants and permissions that the target has lost. Extra names the users,
	// roles, grants and permissions that only the target still has.
	Revoked, Extra []string
}

// AuthCopier copies users, roles and permissions. It does not enable authentication.
type AuthCopier struct {
	From, To AuthStore
	// Revoke makes the users and roles of the source lose the grants and permissions that they have
	// only in the target.
	Revoke bool

	previous authEntries // the source at the previous Copy
	sum      AuthSummary
}

// Summary returns the results so far.
func (c *AuthCopier) Summary() AuthSummary { return c.sum }

// Copy gives the target the users, roles, grants and permissions of the source. A further call also
// revokes what the source has revoked since the previous one.
func (c *AuthCopier) Copy(ctx context.Context) error {
	source, err := readAuth(ctx, c.From)
	if err != nil {
		return fmt.Errorf("read the source: %w", err)
	}
	target, err := readAuth(ctx, c.To)
	if err != nil {
		return fmt.Errorf("read the target: %w", err)
	}
	// Revoke first, so that a user does not get the new permissions of a role that it has lost.
	if err := c.handleExtra(ctx, source, target); err != nil {
		return err
	}
	if err := c.addMissing(ctx, source, target); err != nil {
		return err
	}
	c.previous = source
	c.sum.Roles = source.count(roleEntry)
	c.sum.Users = source.count(userEntry)
	return nil
}

// handleExtra revokes or names the entries that only the target has.
func (c *AuthCopier) handleExtra(ctx context.Context, source, target authEntries) error {
	c.sum.Extra = nil
	for _, e := range target.sorted() {
		switch {
		case source.has(e) || isRootAccount(e):
		case c.revokes(e, source):
			if err := c.revoke(ctx, e); err != nil {
				return fmt.Errorf("revoke the %v: %w", e, err)
			}
			c.sum.Revoked = append(c.sum.Revoked, e.String())
		case e == e.owner() || source.has(e.owner()): // an extra user or role is named only once
			c.sum.Extra = append(c.sum.Extra, e.String())
		}
	}
	return nil
}

// isRootAccount reports whether e is the user root, the role root, or the grant that joins them. A
// target needs these to enable authentication.
func isRootAccount(e authEntry) bool {
	otherUser := e.user != "" && e.user != kv.RootName
	otherRole := e.role != "" && e.role != kv.RootName
	return !otherUser && !otherRole
}

// revokes reports whether to revoke e, which only the target has.
func (c *AuthCopier) revokes(e authEntry, source authEntries) bool {
	switch {
	case e == e.owner(): // can be the target's own, and no import can restore a password
		return false
	case e.role == kv.RootName: // can be the only root credential whose password is known
		return false
	case c.previous.has(e):
		return true
	}
	return c.Revoke && source.has(e.owner())
}

// revoke takes a grant or a permission from the target.
func (c *AuthCopier) revoke(ctx context.Context, e authEntry) (err error) {
	if e.kind == grantEntry {
		_, err = c.To.RevokeRole(ctx, e.user, e.role)
	} else {
		_, err = c.To.RevokePermission(ctx, e.role, []byte(e.key), []byte(e.end))
	}
	return err
}

func (c *AuthCopier) addMissing(ctx context.Context, source, target authEntries) error {
	for _, e := range source.sorted() {
		access, exists := target[e]
		if exists && access == source[e] {
			continue
		}
		// A new permission does not replace the old one if another range has the same first key.
		if exists {
			if err := c.revoke(ctx, e); err != nil {
				return fmt.Errorf("replace the %v: %w", e, err)
			}
		}
		if err := c.add(ctx, e, source[e]); err != nil {
			return fmt.Errorf("add the %v: %w", e, err)
		}
	}
	return nil
}

func (c *AuthCopier) add(ctx context.Context, e authEntry, access kv.Access) (err error) {
	switch e.kind {
	case roleEntry:
		_, err = c.To.AddRole(ctx, e.role)
	case permissionEntry:
		_, err = c.To.GrantPermission(ctx, e.role, kv.Permission{Access: access, Key: []byte(e.key), End: []byte(e.end)})
		c.sum.Permissions++
	case userEntry:
		_, err = c.To.AddUser(ctx, kv.NewUser{Name: e.user, Password: rand.Text()})
		c.sum.NewUsers = append(c.sum.NewUsers, e.user)
	case grantEntry:
		_, err = c.To.GrantRole(ctx, e.user, e.role)
	}
	return err
}
