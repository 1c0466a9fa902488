package auth

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// ruleSet contains the serial numbers of the rules that a login has matched, in eight bytes each. It is a string, so that
// it can be the key of a map.
type ruleSet string

func ruleSetOf(serials []uint64) ruleSet {
	var b []byte
	for _, serial := range serials {
		b = binary.BigEndian.AppendUint64(b, serial)
	}
	return ruleSet(b)
}

// resolve returns the login rules whose serial numbers are in set. It returns nil if one of these rules was deleted or has received a new
// serial number; both events end the rule's existing logins.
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

// userOfRules returns an unnamed user that has the roles of all login rules in set. It returns nil if one of these rules was deleted or has
// received a new serial number; both events end the rule's existing logins.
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

// ExternalSubject returns the [Subject] for a caller that has logged in with a JWT of an external issuer. When this login ends, the
// caller's watches end too, as they do when an access token ends.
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

// IsExternal reports whether the caller has a valid external login.
func (s *Subject) IsExternal() bool { return s.external != nil }

// ExplainRules is like [Tables.Explain], but for an external caller whose JWT matches the login rules with the given serial numbers.
func (t *Tables) ExplainRules(serials []uint64, q *kv.AccessQuery) kv.AccessDecision {
	return t.explain(t.userOfRules(ruleSetOf(serials)), nil, q)
}

// LogIn adds the external login l to logins, or renews it. The login lasts for the shortest TTL among the rules that it has matched.
// now is the current cluster time, and wall is the current wall-clock time.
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
		// The number of logins is at its limit, so delete the login that expires first. Otherwise, Put would search all names for the
		// one with the most tokens, which is slow because each Kubernetes pod has its own name.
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

// canRenew reports whether the caller with this name may renew the external login old at the wall-clock time wall.
func (t *Tables) canRenew(old *LoginToken, name string, wall int64) bool {
	return old.User == name && t.userOfRules(old.rules) != nil && wall < old.WallDeadline
}

// CountLogins maps the name of each login rule to the number of external logins that have matched it.
func (t *Tables) CountLogins(logins *LoginTokens) map[string]int {
	counts := map[string]int{}
	for _, token := range logins.byMark.Values() {
		for _, r := range t.resolve(token.rules) {
			counts[r.Name]++
		}
	}
	return counts
}

// CurrentLogins returns the external logins that are valid at the wall-clock time wall, sorted by name and deadline. The
// argument who is empty for all logins, or is the ID of a login, or selects logins by name as in [trust.Selects].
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

// DescribeLogin describes an external login. valid is false if the login has ended because a login rule that it matched was deleted or has
// received a new [trust.Rule.Serial].
func (t *Tables) DescribeLogin(token *LoginToken) (l trust.CurrentLogin, valid bool) {
	l = trust.CurrentLogin{Token: token.ID, Name: token.User, Deadline: token.WallDeadline, Root: t.loginIsRoot(token)}
	for _, r := range t.resolve(token.rules) {
		l.Rules = append(l.Rules, r.Name)
	}
	return l, l.Rules != nil
}
