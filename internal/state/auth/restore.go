package auth

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// Ending describes the access that has ended since a backup.
type Ending struct {
	// Later contains a later state of the same cluster, or nil. Only the access that both states grant remains.
	Later *Tables
	// Time is the cluster time of the backup, and Now the wall-clock time of the restore in milliseconds.
	Time kv.Time
	Now  int64
	// Machines ends the root tokens of machines and the join tokens, except those that exist in Except, which can be nil.
	Machines bool
	Except   *Tables
}

// Ended is the result of [Tables.End].
type Ended struct {
	// Changes contains one line of text for each changed token, user and role.
	Changes []string
	// Root is true if the operator may have lost the way to act as root.
	Root bool
}

func (e *Ended) add(root bool, format string, args ...any) {
	e.Changes, e.Root = append(e.Changes, fmt.Sprintf(format, args...)), e.Root || root
}

// End returns tables without the access that has ended. It never adds access, and can remove the last root credential.
func (t *Tables) End(e Ending) (*Tables, Ended) {
	var ended Ended
	next := *t
	if e.Later != nil {
		next.revision = max(t.revision, e.Later.revision) + 1 // a JWT of the old cluster contains a revision
		next.limitRoles(e.Later, &ended)
		next.limitUsers(e.Later, &ended)
		next.limitTrust(e.Later, &ended)
		if e.Later.enabled && !t.enabled {
			next.enabled = true
			ended.add(true, "authentication: enabled")
		}
	}
	result := next.editAccessTokens(func(a *accessToken) bool {
		root := a.grants.root
		change, keep := next.limitToken(a, &e)
		if change != "" {
			ended.add(root, "token %q: %s", cmp.Or(a.label, a.id.String()), change)
		}
		return keep
	})
	if len(ended.Changes) == 0 {
		result.revision = t.revision // see Bootstrap
	}
	return result, ended
}

func (t *Tables) limitToken(a *accessToken, e *Ending) (change string, keep bool) {
	if a.deadline != 0 {
		if a.deadline <= e.Now {
			return "expired", false
		}
		a.expires = min(a.expires, e.Time+kv.Time(a.deadline-e.Now))
	}
	former := e.Machines && (e.Except == nil || e.Except.findAccessToken(a.id) == nil)
	if token := a.export(); former && (token.MachineName() != "" || token.OfFirstMachine() || token.IsJoinToken()) {
		return "belongs to the former machines", false
	}
	if e.Later == nil {
		return "", true
	}
	later := e.Later.findAccessToken(a.id)
	if later == nil {
		return "revoked", false
	}
	roles := commonRoles(a.roles, later.roles)
	if len(roles) < len(a.roles) {
		change = "lost a role"
	}
	if later.limits.Suspended && !a.limits.Suspended {
		change, a.limits.Suspended = "suspended", true
	}
	a.user = &user{name: a.name, lineage: a.lineage, roles: roles, grants: t.computeGrants(roles, a.permissions)}
	return change, true
}

func (t *Tables) limitUsers(later *Tables, ended *Ended) {
	var users []*user
	cache := grantsCache{}
	for _, old := range t.users {
		u, l := *old, later.findUser([]byte(old.name))
		if l == nil {
			ended.add(old.grants.root, "user %q: removed", u.name)
			continue
		}
		if (l.credentialsRevision != u.credentialsRevision || l.hash != u.hash) && u.hash != "" { // a thief may have set the new password
			u.hash, u.credentialsRevision = "", t.revision
			ended.add(old.grants.root, "user %q: password changed; it is disabled until you set a new one", u.name)
		}
		if u.roles = commonRoles(u.roles, l.roles); len(u.roles) < len(old.roles) {
			ended.add(old.grants.root, "user %q: lost a role", u.name)
		}
		u.grants = cache.grantsFor(t, u.roles)
		users = append(users, &u)
	}
	t.users = users
}

func commonRoles(a, b []string) []string {
	return slices.DeleteFunc(slices.Clone(a), func(name string) bool {
		_, found := slices.BinarySearch(b, name)
		return !found
	})
}

func (t *Tables) limitRoles(later *Tables, ended *Ended) {
	var roles []*role
	for _, r := range t.roles {
		if later.findRole(r.name) == nil {
			ended.add(false, "role %q: removed", r.name)
			continue
		}
		permissions, changed := later.computeGrants([]string{r.name}, nil).limit(r.permissions)
		if changed {
			ended.add(false, "role %q: lost a permission", r.name)
		}
		roles = append(roles, &role{name: r.name, permissions: permissions})
	}
	t.roles = roles
}

// limit returns the parts of the permissions that g also grants.
func (g *grants) limit(list []kv.Permission) (kept []kv.Permission, changed bool) {
	for _, p := range list {
		reads, writes := p.Access != kv.WriteAccess, p.Access != kv.ReadAccess
		if g.root || (!reads || covers(g.read, p.Key, p.End)) && (!writes || covers(g.write, p.Key, p.End)) {
			kept = append(kept, p)
			continue
		}
		changed = true
		if reads {
			kept = appendOverlaps(kept, kv.ReadAccess, intervalOf(&p), g.read)
		}
		if writes {
			kept = appendOverlaps(kept, kv.WriteAccess, intervalOf(&p), g.write)
		}
	}
	slices.SortStableFunc(kept, func(a, b kv.Permission) int { return bytes.Compare(a.Key, b.Key) })
	return kept, changed
}

func appendOverlaps(dst []kv.Permission, access kv.Access, a interval, list []interval) []kv.Permission {
	for _, b := range list {
		begin, end := max(a.begin, b.begin), min(cmp.Or(a.end, b.end), cmp.Or(b.end, a.end))
		switch {
		case end == begin+"\x00":
			dst = append(dst, kv.Permission{Access: access, Key: []byte(begin)})
		case end == "" || begin < end:
			dst = append(dst, kv.Permission{Access: access, Key: []byte(begin), End: []byte(cmp.Or(end, "\x00"))})
		}
	}
	return dst
}
