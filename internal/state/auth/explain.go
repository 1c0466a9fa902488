package auth

import (
	"cmp"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// Explain reports whether a user or an access token may access the keys in q, and lists the
// permissions that lead to this decision. It does not fill in the header of the result.
func (t *Tables) Explain(q *kv.AccessQuery) kv.AccessDecision {
	u := t.findUser([]byte(q.User))
	var own []kv.Permission
	if q.User == "" {
		u = nil
		if a := t.findAccessToken(q.Token); a != nil {
			u = a.user
			own = a.permissions
		}
	}
	return t.explain(u, own, q)
}

func (t *Tables) explain(u *user, own []kv.Permission, q *kv.AccessQuery) kv.AccessDecision {
	switch {
	case !t.enabled:
		return kv.AccessDecision{Allowed: true, Because: kv.ReasonAuthDisabled}
	case u == nil:
		return kv.AccessDecision{Because: kv.ReasonUnknownCaller}
	case u.grants.root:
		return kv.AccessDecision{Allowed: true, Because: kv.ReasonRoot}
	}
	d := kv.AccessDecision{Because: kv.ReasonPermissions}
	for _, access := range [...]kv.Access{kv.ReadAccess, kv.WriteAccess} {
		if q.Access != access && q.Access != kv.ReadWriteAccess {
			continue
		}
		rules, missing, allowed := coveringRules(t.matchingRules(u, own, access), q.Key, q.End)
		if !allowed {
			return kv.AccessDecision{Because: kv.ReasonNoPermission, Missing: missing, MissingAccess: access}
		}
		for _, r := range rules {
			same := func(other kv.Rule) bool { return other.Role == r.Role && sameRange(&other.Permission, &r.Permission) }
			if !slices.ContainsFunc(d.Rules, same) {
				d.Rules = append(d.Rules, r)
			}
		}
	}
	d.Allowed = true
	return d
}

// matchingRules returns the permissions that allow a user or access token this type of access,
// sorted by key. own contains the permissions that were granted to the access token directly,
// not through a role.
func (t *Tables) matchingRules(u *user, own []kv.Permission, access kv.Access) (rules []kv.Rule) {
	add := func(role string, list []kv.Permission) {
		for _, p := range list {
			if p.Access == access || p.Access == kv.ReadWriteAccess {
				rules = append(rules, kv.Rule{Role: role, Permission: clonePermission(p)})
			}
		}
	}
	add("", own)
	for _, name := range u.roles {
		if r := t.findRole(name); r != nil {
			add(name, r.permissions)
		}
	}
	slices.SortStableFunc(rules, func(a, b kv.Rule) int { return cmp.Compare(string(a.Key), string(b.Key)) })
	return rules
}

// coveringRules selects permissions that together cover the range from key to end, using a greedy
// algorithm. If the permissions do not cover the range, it returns the first uncovered key.
func coveringRules(rules []kv.Rule, key, end []byte) (selected []kv.Rule, missing []byte, allowed bool) {
	wanted := interval{begin: string(key), end: string(end)}
	switch {
	case kv.FromKey(end):
		wanted.end = ""
	case len(end) == 0 || string(end) <= string(key): // a single key, as in covers
		wanted.end = string(key) + "\x00"
	}
	for at := wanted.begin; ; {
		best, reach := -1, at
		for i := range rules {
			r := intervalOf(&rules[i].Permission)
			reachesFurther := r.end == "" || r.end > reach
			if r.begin <= at && reachesFurther {
				best = i
				reach = r.end
				if reach == "" {
					break
				}
			}
		}
		if best < 0 {
			return nil, []byte(at), false
		}
		selected = append(selected, rules[best])
		reachesEnd := wanted.end != "" && reach >= wanted.end
		if reach == "" || reachesEnd {
			return selected, nil, true
		}
		at = reach
	}
}
