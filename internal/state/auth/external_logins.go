package auth

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// ruleSet contains the serials of rules, eight bytes each. As a string, it can be the key of a map.
type ruleSet string

func ruleSetOf(serials []uint64) ruleSet {
	var b []byte
	for _, serial := range serials {
		b = binary.BigEndian.AppendUint64(b, serial)
	}
	return ruleSet(b)
}

// resolve returns the rules of a set, or nil if one of them has ended.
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

// userOfRules returns a user without a name that has the roles of all rules, or nil if a rule has ended.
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

// ExternalSubject returns the [Subject] of an external login. Like that of an access token, it loses its watches when it ends.
func (t *Tables) ExternalSubject(name []byte, token *LoginToken, now kv.Time) Subject {
	s := Subject{tables: t, named: true, invalidToken: true}
	if u := t.userOfRules(token.rules); u != nil && now < token.Deadline && token.User == string(name) {
		s.user, s.external, s.revision, s.invalidToken = u, token, t.revision, false
	}
	return s
}

// IsExternal reports whether the caller has a valid external login.
func (s *Subject) IsExternal() bool { return s.external != nil }

// ruleNames returns "rule:NAME" for each rule of the caller.
func (s *Subject) ruleNames() (names []string) {
	if s.external != nil {
		for _, r := range s.tables.resolve(s.external.rules) {
			names = append(names, rulePrefix+r.Name)
		}
	}
	return names
}

// ExplainRules is like [Tables.Explain] for a caller that matches the rules with these serials.
func (t *Tables) ExplainRules(serials []uint64, q *kv.AccessQuery) kv.AccessDecision {
	return t.explain(t.userOfRules(ruleSetOf(serials)), nil, q)
}

// LogIn adds or renews an external login in logins. It lasts for the shortest TTL of its rules. now and wall describe the same moment.
func (t *Tables) LogIn(logins *LoginTokens, l *trust.Login, now kv.Time, wall int64) error {
	token := LoginToken{ID: l.Token, User: l.Name, rules: ruleSetOf(l.Rules), TTL: math.MaxInt64}
	rules := t.resolve(token.rules)
	switch old, valid := logins.Find(l.Token, now); {
	case !t.enabled:
		return kv.ErrAuthNotEnabled
	case len(l.Name) > kv.MaxAuthName:
		return kv.ErrAuthNameTooLong
	case rules == nil:
		return trust.ErrChanged
	case l.Renews && (!valid || old.User != l.Name || t.userOfRules(old.rules) == nil || wall >= old.WallDeadline):
		return kv.ErrInvalidAuthToken
	case old == nil && logins.Len() >= MaxLoginTokens: // Put would examine all names, and each pod has its own
		first, _ := logins.byDeadline.Min()
		logins.Delete(first.ID)
	}
	for _, r := range rules {
		token.TTL = min(token.TTL, kv.Time(r.TTL.Milliseconds()))
	}
	token.Deadline, token.WallDeadline = now+token.TTL, wall+int64(token.TTL)
	logins.Put(token, now)
	return nil
}

// LogOut deletes the external logins of a [trust.Account]. It returns a copy of t, because new tables make all watches check
// their callers.
func (t *Tables) LogOut(logins *LoginTokens, account string, by *Subject) (*Tables, error) {
	own := slices.DeleteFunc(logins.byMark.Values(), func(token *LoginToken) bool { return trust.Account(token.User) != account })
	if !by.IsRoot() && slices.ContainsFunc(own, t.loginIsRoot) {
		return nil, kv.ErrPermissionDenied
	}
	for _, token := range own {
		logins.Delete(token.ID)
	}
	return new(*t), nil
}

func (t *Tables) loginIsRoot(token *LoginToken) bool {
	u := t.userOfRules(token.rules)
	return u != nil && u.grants.root
}

// CountLogins returns the number of external logins for the name of each rule.
func (t *Tables) CountLogins(logins *LoginTokens) map[string]int {
	counts := map[string]int{}
	for _, token := range logins.byMark.Values() {
		for _, r := range t.resolve(token.rules) {
			counts[r.Name]++
		}
	}
	return counts
}

// trustSteps returns the steps of an offboarding for issuers, rules and external logins.
func (t *Tables) trustSteps(o *Offboarding, who []string) (steps []Step) {
	for _, i := range t.issuers {
		if s := o.step(who, i.lineage.with(issuerPrefix+i.Name), Step{Action: KeepCredential}); s.Action == KeepCredential {
			s.Reason += "; check its addresses"
			steps = append(steps, s)
		}
	}
	for _, r := range t.rules {
		steps = append(steps, o.step(who, r.lineage.with(rulePrefix+r.Name), Step{Action: Remove, Rule: r.Name, Root: r.grantsRoot()}))
	}
	for _, token := range o.Logins.byMark.Values() {
		if !trust.Selects(o.Who, token.User) || t.userOfRules(token.rules) == nil {
			continue
		}
		account := trust.Account(token.User)
		at := slices.IndexFunc(steps, func(s Step) bool { return s.Account == account })
		if at < 0 {
			const reason = "its own; it can log in again until the issuer refuses it"
			at, steps = len(steps), append(steps, Step{Credential: account, Action: RevokeToken, Reason: reason, Account: account})
		}
		steps[at].Root = steps[at].Root || t.loginIsRoot(token)
	}
	return steps
}
