package auth

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// ruleSet identifies the login rules that a JWT has matched. It contains eight bytes per rule, its
// [trust.Rule.Serial]. It is a string, so that it can be a map key.
type ruleSet string

func ruleSetOf(serials []uint64) ruleSet {
	var b []byte
	for _, serial := range serials {
		b = binary.BigEndian.AppendUint64(b, serial)
	}
	return ruleSet(b)
}

// resolve looks up login rules by their serial numbers. It returns nil if any number is unknown,
// because the rule was deleted or renumbered. Logins that used such a rule are no longer valid.
func (t *trusted) resolve(set ruleSet) (rules []*rule) {
	for ; len(set) >= 8; set = set[8:] {
		at, ok := slices.BinarySearchFunc(t.rules, binary.BigEndian.Uint64([]byte(set[:8])), func(r *rule, serial uint64) int {
			return cmp.Compare(r.Serial, serial)
		})
		if !ok {
			return nil
		}
		rules = append(rules, t.rules[at])
	}
	return rules
}

// userOfRules returns an unnamed user that has the roles of all the given login rules. It returns
// nil if one of the rules is no longer valid.
func (t *Tables) userOfRules(set ruleSet) *user {
	if len(t.rules) == 0 {
		return nil
	}
	if u, ok := t.byRules.Load(set); ok {
		return u.(*user)
	}
	rules, u := t.resolve(set), new(user)
	if rules == nil {
		return nil
	}
	for _, r := range rules {
		u.roles = append(u.roles, r.Roles...)
		u.lineage = u.lineage.with(r.lineage...).with(issuerPrefix+r.Issuer, rulePrefix+r.Name)
	}
	u.roles = slices.Compact(slices.Sorted(slices.Values(u.roles)))
	u.grants = t.computeGrants(u.roles, nil)
	t.byRules.Store(set, u)
	return u
}

// ExternalSubject returns the [Subject] for a caller that has logged in with a JWT from an external
// issuer. If the login has expired, the Subject is marked as having an invalid token. This also
// ends the caller's open watches.
func (t *Tables) ExternalSubject(name []byte, token *LoginToken, now kv.Time) Subject {
	s := Subject{tables: t, named: true, invalidToken: true}
	u := t.userOfRules(token.rules)
	if u != nil && now < token.Deadline && token.User == string(name) {
		s.user = u
		s.external = token
		s.revision = t.revision
		s.invalidToken = false
	}
	return s
}

// IsExternal reports whether the caller has a valid login that is based on a JWT from an external
// identity provider.
func (s *Subject) IsExternal() bool { return s.external != nil }

// ExplainRules is like [Tables.Explain], but for an external caller whose JWT matches the login
// rules with the given serial numbers.
func (t *Tables) ExplainRules(serials []uint64, q *kv.AccessQuery) kv.AccessDecision {
	return t.explain(t.userOfRules(ruleSetOf(serials)), nil, q)
}

// LogIn stores or renews the login of a client that has presented a JWT from an external issuer.
func (t *Tables) LogIn(logins *LoginTokens, l *trust.Login, now kv.Time, wall int64) error {
	token := LoginToken{ID: l.Token, User: l.Name, rules: ruleSetOf(l.Rules), TTL: math.MaxInt64}
	rules := t.resolve(token.rules)
	old, valid := logins.Find(l.Token, now)
	switch {
	case !t.enabled:
		return kv.ErrAuthNotEnabled
	case len(l.Name) > kv.MaxAuthName:
		return kv.ErrAuthNameTooLong
	case t.Offboarded(l.Name, l.IssuedAt):
		return trust.ErrOffboarded
	case rules == nil:
		return trust.ErrChanged
	case l.Renews && !valid:
		return kv.ErrInvalidAuthToken
	case l.Renews && !t.canRenew(old, l.Name, wall):
		return kv.ErrInvalidAuthToken
	case old == nil && logins.Len() >= MaxLoginTokens:
		// The login table is full, so evict the login that expires first. Leaving the eviction to
		// logins.Put would be slow: it scans all user names, and each Kubernetes pod can have its
		// own name.
		first, _ := logins.byDeadline.Min()
		logins.Delete(first.ID)
	}
	for _, r := range rules {
		token.TTL = min(token.TTL, kv.Time(r.TTL.Milliseconds()))
	}
	token.Deadline = now + token.TTL
	token.WallDeadline = wall + int64(token.TTL)
	logins.Put(token, now)
	return nil
}

// canRenew reports whether the named caller may renew an existing OpenID Connect login. wall is the
// current wall-clock time.
func (t *Tables) canRenew(old *LoginToken, name string, wall int64) bool {
	return old.User == name && t.userOfRules(old.rules) != nil && wall < old.WallDeadline
}

// CountLogins maps the name of each login rule to the number of external logins that have matched
// it.
func (t *Tables) CountLogins(logins *LoginTokens) map[string]int {
	counts := map[string]int{}
	for _, token := range logins.byMark.Values() {
		for _, r := range t.resolve(token.rules) {
			counts[r.Name]++
		}
	}
	return counts
}

// CurrentLogins returns the external logins that are valid at the given wall-clock time, sorted by
// name and deadline. The argument "who" filters them by login ID or by name; see [trust.Selects].
// An empty filter selects all logins.
func (t *Tables) CurrentLogins(logins *LoginTokens, who string, wall int64) (all []trust.CurrentLogin) {
	for _, token := range logins.byMark.Values() {
		selected := who == "" || who == token.ID.String() || trust.Selects(who, token.User)
		if l, valid := t.DescribeLogin(token); selected && valid && wall < token.WallDeadline {
			all = append(all, l)
		}
	}
	slices.SortStableFunc(all, func(a, b trust.CurrentLogin) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Deadline, b.Deadline))
	})
	return all
}

// DescribeLogin describes a login that was made with an external JWT. The login is no longer valid
// if one of its login rules was deleted or has a new [trust.Rule.Serial].
func (t *Tables) DescribeLogin(token *LoginToken) (l trust.CurrentLogin, valid bool) {
	l = trust.CurrentLogin{Token: token.ID, Name: token.User, Deadline: token.WallDeadline, Root: t.loginIsRoot(token)}
	for _, r := range t.resolve(token.rules) {
		l.Rules = append(l.Rules, r.Name)
	}
	return l, l.Rules != nil
}
