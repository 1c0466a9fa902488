package auth

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// Ending contains the arguments of [Tables.End]. They determine which credentials and permissions
// it removes from a restored backup.
type Ending struct {
	// Later is a version of the users, roles and tokens that is newer than the backup, or nil. If
	// it is set, [Tables.End] removes all access that this newer version no longer grants.
	Later *Tables
	// Time is what the cluster's replicated clock showed when the backup was made.
	Time kv.Time
	// Now is the wall-clock time of the restore, in milliseconds.
	Now int64
	// Machines makes [Tables.End] remove the tokens of the machines that ran the old cluster: their
	// root tokens, and all join tokens.
	Machines bool
	// Except contains the join tokens and root tokens to exempt from the removal that
	// [Ending.Machines] requests. It can be nil.
	Except *Tables
}

// Ended is the result of [Tables.End].
type Ended struct {
	// Changes contains one line of text for each changed token, user and role.
	Changes []string
	// Root is true if the operator may no longer be able to log in as root. That is the case if
	// [Tables.End] has changed a root credential, or has enabled authentication.
	Root bool
}

func (e *Ended) add(root bool, format string, args ...any) {
	e.Changes = append(e.Changes, fmt.Sprintf(format, args...))
	if root {
		e.Root = true
	}
}

// End ends the credentials and permissions that have expired or were revoked since t was backed up.
// It returns the corrected tables and a list of the changes.
//
// It never grants anything, and can remove even the last root credential.
func (t *Tables) End(e Ending) (*Tables, Ended) {
	var ended Ended
	next := *t
	if e.Later != nil {
		// Set the auth revision higher than any known revision of the old cluster. This invalidates
		// the old cluster's JWTs, because each JWT contains the auth revision at which it was
		// issued.
		next.revision = max(t.revision, e.Later.revision) + 1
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
	result.expired = expiredAt(e.Now, t, cmp.Or(e.Later, t))
	if len(ended.Changes) == 0 {
		result.revision = t.revision // Bootstrap recognizes unused tables by their revision
	}
	return result, ended
}

// expiredAt returns the records of the tokens of all given tables that have expired at the
// wall-clock time now. Without its record, --root-token-file would add a token again.
func expiredAt(now int64, all ...*Tables) (list []ExpiredToken) {
	for _, t := range all {
		list = append(list, t.expired...)
		for _, a := range t.accessTokens.list {
			if a.deadline <= now {
				list = appendExpired(list, a)
			}
		}
	}
	slices.SortFunc(list, func(a, b ExpiredToken) int {
		return cmp.Or(cmp.Compare(a.Deadline, b.Deadline), cmp.Compare(a.ID, b.ID))
	})
	list = slices.Compact(list)
	return list[max(0, len(list)-maxExpired):]
}

// limitLifetime makes a expire no later than later, which has the same ID. It reports whether the
// change is worth a message.
func (a *accessToken) limitLifetime(later *accessToken) (shortened bool) {
	const tolerance = 60_000 // ms; below feature level 4, each state only estimates the deadline
	if later.expires == 0 {
		return false
	}
	old := *a
	if later.deadline == 0 {
		a.expires = min(cmp.Or(a.expires, later.expires), later.expires)
		return a.expires != old.expires
	}
	a.deadline = min(cmp.Or(a.deadline, later.deadline), later.deadline)
	return old.expires == 0 || a.deadline+tolerance < old.deadline
}

// limitToken takes away the access that a restored token has lost since the backup. It returns a
// description of the change, and whether to keep the token at all.
func (t *Tables) limitToken(a *accessToken, e *Ending) (change string, keep bool) {
	var later *accessToken
	if e.Later != nil {
		later = e.Later.findAccessToken(a.id)
	}
	if later != nil && a.limitLifetime(later) {
		change = "expires earlier"
	}
	if a.deadline != 0 {
		if a.deadline <= e.Now {
			return "expired", false
		}
		latest := e.Time + kv.Time(a.deadline-e.Now)
		a.expires = min(cmp.Or(a.expires, latest), latest)
	}
	token := a.export()
	exempt := e.Except != nil && e.Except.findAccessToken(a.id) != nil
	if e.Machines && !exempt && belongsToMachine(&token) {
		return "belongs to the former machines", false
	}
	if e.Later == nil {
		return "", true
	}
	if later == nil {
		return "revoked", false
	}
	permissions, narrowed := later.grants.limit(a.permissions)
	if narrowed {
		change = "lost a permission"
		a.permissions = permissions
	}
	roles := commonRoles(a.roles, later.roles)
	if len(roles) < len(a.roles) {
		change = "lost a role"
	}
	if later.limits.Suspended && !a.limits.Suspended {
		change = "suspended"
		a.limits.Suspended = true
	}
	a.user = &user{name: a.name, lineage: a.lineage, roles: roles, grants: t.computeGrants(roles, a.permissions)}
	return change, true
}

// limitUsers takes away the access that the users in a restored backup have lost since the backup.
// Pass the newer auth tables.
func (t *Tables) limitUsers(later *Tables, ended *Ended) {
	var users []*user
	cache := grantsCache{}
	for _, old := range t.users {
		u, l := *old, later.findUser([]byte(old.name))
		if l == nil {
			ended.add(old.grants.root, "user %q: removed", u.name)
			continue
		}
		// Disable the password if it has changed since the backup. The old password must stay
		// invalid, and the new one may have been set by an attacker.
		passwordChanged := l.credentialsRevision != u.credentialsRevision || l.hash != u.hash
		if passwordChanged && u.hash != "" {
			u.hash = ""
			u.credentialsRevision = t.revision
			ended.add(old.grants.root, "user %q: password changed; it is disabled until you set a new one", u.name)
		}
		u.roles = commonRoles(u.roles, l.roles)
		if len(u.roles) < len(old.roles) {
			ended.add(old.grants.root, "user %q: lost a role", u.name)
		}
		u.grants = cache.grantsFor(t, u.roles)
		users = append(users, &u)
	}
	t.users = users
}

// limitTrust removes from a restored backup the JWT login access that has since been revoked, for
// example by deleting a login rule. Pass the newer auth tables.
func (t *Tables) limitTrust(later *Tables, ended *Ended) {
	t.cutoffs = later.cutoffs
	for _, i := range t.issuers {
		common := i.commonWith(later.findIssuer(i.Name))
		if common == nil {
			ended.add(false, "issuer %q: changed or removed; add it again if you need it", i.Name)
		}
		t.putIssuer(i.Name, common)
	}
	t.editRules(func(r *rule) bool {
		l := later.findRule(r.Name)
		sameIssuer := l != nil && l.Issuer == r.Issuer && t.findIssuer(r.Issuer) != nil
		switch {
		case !sameIssuer, !containsAll(r.Claims, l.Claims) && !containsAll(l.Claims, r.Claims):
			ended.add(r.grantsRoot(), "rule %q: changed or removed; add it again if you need it", r.Name)
			return false
		case len(l.Claims) > len(r.Claims):
			ended.add(r.grantsRoot(), "rule %q: has a further condition", r.Name)
			r.Claims = l.Claims
		}
		roles := commonRoles(r.Roles, l.Roles)
		if len(roles) < len(r.Roles) {
			ended.add(r.grantsRoot(), "rule %q: lost a role", r.Name)
		}
		r.Roles = roles
		r.TTL = min(r.TTL, l.TTL)
		return true
	})
}

// commonWith returns the later version of the JWT issuer i, with only the scopes that both versions
// have in common. It returns nil if the issuer was removed, or if its other settings have changed.
func (i *issuer) commonWith(later *issuer) *issuer {
	if later == nil {
		return nil
	}
	common := *later // without the keys that the issuer has withdrawn
	common.Scopes = i.Scopes
	// Drop the JWT issuer if its settings have changed since the backup. The old settings may have
	// been withdrawn on purpose, and the new ones may come from an attacker.
	if !common.SameAs(i.Issuer) {
		return nil
	}
	laterScopes := strings.Fields(later.Scopes)
	scopes := slices.DeleteFunc(strings.Fields(i.Scopes), func(scope string) bool { return !slices.Contains(laterScopes, scope) })
	common.Scopes = strings.Join(scopes, " ")
	return &common
}

// Lacks compares t with a later version of the auth tables. It returns one line of text for each
// credential or permission that t lacks. Pass the current time in Unix milliseconds.
func (t *Tables) Lacks(later *Tables, now int64) (lines []string) {
	add := func(kind, name, lack string) { lines = append(lines, fmt.Sprintf("%s %q: %s", kind, name, lack)) }
	for _, token := range later.AccessTokens() {
		name, deadline := cmp.Or(token.Name, token.ID.String()), later.Deadline(token.ID.Mark())
		switch own := t.findAccessToken(token.ID); {
		// Ignore expired tokens. Also ignore the tokens of the cluster's machines, because each
		// machine gets a new token when it joins.
		case belongsToMachine(&token), deadline != 0 && deadline <= now:
		case own == nil:
			add("token", name, "missing")
		case !containsAll(own.roles, token.Roles):
			add("token", name, "lacks a role")
		case own.grants.lacks(token.Permissions):
			add("token", name, "lacks a permission")
		case own.limits.Suspended && !token.Limits.Suspended:
			add("token", name, "still suspended")
		}
	}
	for _, u := range later.users {
		switch own := t.findUser([]byte(u.name)); {
		case own == nil:
			add("user", u.name, "missing")
		case own.hash != u.hash:
			add("user", u.name, "lacks its password")
		case !containsAll(own.roles, u.roles):
			add("user", u.name, "lacks a role")
		}
	}
	for _, r := range later.roles {
		if t.computeGrants([]string{r.name}, nil).lacks(r.permissions) {
			add("role", r.name, "lacks a permission")
		}
	}
	for _, i := range later.issuers {
		switch own := t.findIssuer(i.Name); {
		case own == nil:
			add("issuer", i.Name, fmt.Sprintf("missing (URL %s, audience %s)", i.URL, i.Audience))
		case !own.SameAs(i.Issuer):
			add("issuer", i.Name, fmt.Sprintf("has other settings (later: URL %s, audience %s, scopes %q)", i.URL, i.Audience, i.Scopes))
		}
	}
	for _, r := range later.rules {
		definition := fmt.Sprintf("issuer %s, claims %q, roles %q", r.Issuer, r.Claims, r.Roles)
		switch own := t.findRule(r.Name); {
		case own == nil:
			add("rule", r.Name, "missing ("+definition+")")
		case !containsAll(r.Claims, own.Claims), !containsAll(own.Roles, r.Roles):
			add("rule", r.Name, "grants less (later: "+definition+")")
		}
	}
	return lines
}

// WithUnseen returns a copy of t with the unseen roles, credentials and JWT issuers of a former
// cluster added, and a list of the additions. An item is unseen if neither t nor any of the tables
// in the last argument has it.
func (t *Tables) WithUnseen(former *Tables, wasRevoked func(kv.TokenID) bool, seen ...*Tables) (_ *Tables, added []string) {
	next := *t
	next.revision = max(t.revision, former.revision)
	seen = append(slices.Clone(seen), t)
	// unseen reports whether a role or credential is absent from all the "seen" tables. Only such
	// items are imported: the others still exist, or may have been deleted on purpose.
	unseen := func(has func(*Tables) bool) bool { return !slices.ContainsFunc(seen, has) }
	note := func(kind, name string) { added = append(added, fmt.Sprintf("%s %q", kind, name)) }
	existing := func(roles []string) []string {
		return slices.DeleteFunc(slices.Clone(roles), func(role string) bool { return !next.accessTokenRoleExists(role) })
	}
	next.roles = slices.Clone(t.roles)
	next.users = slices.Clone(t.users)
	for _, r := range former.roles {
		if unseen(func(o *Tables) bool { return o.findRole(r.name) != nil }) {
			at, _ := search(next.roles, r.name, roleName)
			next.roles = slices.Insert(next.roles, at, r)
			note("role", r.name)
		}
	}
	for _, old := range former.users {
		u := *old
		if unseen(func(o *Tables) bool { return o.findUser([]byte(u.name)) != nil }) {
			u.roles = existing(u.roles)
			u.grants = next.computeGrants(u.roles, nil)
			at, _ := search(next.users, u.name, userName)
			next.users = slices.Insert(next.users, at, &u)
			note("user", u.name)
		}
	}
	tokens := slices.Clone(t.accessTokens.list)
	for _, old := range former.accessTokens.list {
		a, token := *old, old.export()
		replaced := a.label != "" && t.labelExists(a.label)
		hasEnded := replaced || wasRevoked(a.id) || belongsToMachine(&token)
		if !hasEnded && unseen(func(o *Tables) bool { return o.accessTokenByMark(a.id.Mark()) != nil }) {
			roles := existing(a.roles)
			a.user = &user{name: a.name, lineage: a.lineage, roles: roles, grants: next.computeGrants(roles, a.permissions)}
			tokens = append(tokens, &a)
			note("token", cmp.Or(a.label, a.id.String()))
		}
	}
	slices.SortFunc(tokens, func(a, b *accessToken) int { return cmp.Compare(a.id.Mark(), b.id.Mark()) })
	next.accessTokens = newAccessTokens(tokens)
	for _, old := range former.issuers {
		i := *old
		if len(next.issuers) < trust.MaxIssuers && unseen(func(o *Tables) bool { return o.findIssuer(i.Name) != nil }) {
			next.putIssuer(i.Name, &i)
			note("issuer", i.Name)
		}
	}
	var rules []*rule
	for _, old := range former.rules {
		r, i := *old, next.findIssuer(old.Issuer)
		sameIssuer := i != nil && i.SameAs(former.findIssuer(r.Issuer).Issuer) // with other settings, other people could match the rule
		hasRoom := len(t.rules)+len(rules) < trust.MaxRules
		if sameIssuer && hasRoom && unseen(func(o *Tables) bool { return o.findRule(r.Name) != nil }) {
			r.Roles = existing(r.Roles)
			r.Serial = next.nextNumber()
			rules = append(rules, &r)
			note("rule", r.Name)
		}
	}
	next.editRules(func(*rule) bool { return true }, rules...)
	return &next, added
}

// SharesCredential reports whether t and other have at least one access token or password hash in
// common.
func (t *Tables) SharesCredential(other *Tables) bool {
	hasToken := func(a *accessToken) bool { return other.findAccessToken(a.id) != nil }
	hasPassword := func(u *user) bool {
		same := other.findUser([]byte(u.name))
		return same != nil && u.hash != "" && same.hash == u.hash
	}
	return slices.ContainsFunc(t.accessTokens.list, hasToken) || slices.ContainsFunc(t.users, hasPassword)
}

// Shifted returns a copy of t with the offset added to each access token's creation and expiry
// time. This lets tokens keep their remaining lifetime when they move to a cluster with a different
// clock.
func (t *Tables) Shifted(offset kv.Time) *Tables {
	return t.editAccessTokens(func(a *accessToken) bool {
		a.created = max(a.created+offset, 1)
		if a.expires != 0 {
			a.expires = max(a.expires+offset, 1)
		}
		return true
	})
}

func belongsToMachine(token *kv.AccessToken) bool {
	return token.MachineName() != "" || token.OfFirstMachine() || token.IsJoinToken()
}

// containsAll reports whether the sorted list contains all elements of parts.
func containsAll(list, parts []string) bool { return len(commonRoles(parts, list)) == len(parts) }

// commonRoles returns the elements of a that the sorted list b also contains.
func commonRoles(a, b []string) []string {
	return slices.DeleteFunc(slices.Clone(a), func(name string) bool {
		_, found := slices.BinarySearch(b, name)
		return !found
	})
}

// limitRoles keeps a restore from bringing back revoked access. It removes from t the roles and
// permissions that the given newer tables no longer contain.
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

// lacks reports whether list permits anything that g does not.
func (g *grants) lacks(list []kv.Permission) bool {
	_, changed := g.limit(list)
	return changed
}

// limit returns the intersection of the permissions in list with the access that g grants. changed
// is true if g does not cover the whole list.
func (g *grants) limit(list []kv.Permission) (kept []kv.Permission, changed bool) {
	for _, p := range list {
		reads, writes := p.Access != kv.WriteAccess, p.Access != kv.ReadAccess
		keepsRead := !reads || covers(g.read, p.Key, p.End)
		keepsWrite := !writes || covers(g.write, p.Key, p.End)
		keepsAll := keepsRead && keepsWrite
		if g.root || keepsAll {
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

// appendOverlaps intersects the key range a with each key range in list. For each overlap, it
// appends a permission that grants the given access to these keys.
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
