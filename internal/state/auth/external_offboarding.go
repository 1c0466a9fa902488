package auth

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// cutoff revokes the old JWTs of one [trust.Identity]. The cluster refuses those issued at or
// before cutoff.time, which is in milliseconds since 1970.
type cutoff struct {
	identity string
	time     int64
}

const (
	// maxCutoffs is how many logouts are remembered in order to reject the JWTs issued before them.
	// By the time a logout is forgotten, its JWTs have long expired.
	maxCutoffs = 1000
	// issuerClockLead is how far the clock of a JWT issuer may be ahead of the cluster's clock, in
	// milliseconds.
	issuerClockLead = 60_000
)

// Offboarded reports whether a JWT must be refused because it was issued before its user was logged
// out; see [Tables.LogOut].
func (t *Tables) Offboarded(name string, issuedAt int64) bool {
	identity := trust.Identity(name)
	// Refuse a JWT that was issued up to its user's cutoff time. That time includes a margin,
	// because the issuer's clock may be ahead; see issuerClockLead.
	return slices.ContainsFunc(t.cutoffs, func(c cutoff) bool { return issuedAt <= c.time && c.identity == identity })
}

// LogOut deletes all logins of a [trust.Identity]. It returns a copy of t that refuses every JWT
// issued for this identity so far.
func (t *Tables) LogOut(logins *LoginTokens, identity string, by *Subject, wall int64) (*Tables, error) {
	own := logins.of(identity)
	if !by.IsRoot() && slices.ContainsFunc(own, t.loginIsRoot) {
		return nil, kv.ErrPermissionDenied
	}
	for _, token := range own {
		logins.Delete(token.ID)
	}
	next := *t
	others := slices.DeleteFunc(slices.Clone(t.cutoffs), func(c cutoff) bool { return c.identity == identity })
	next.cutoffs = append(others[max(0, len(others)+1-maxCutoffs):], cutoff{identity: identity, time: wall + issuerClockLead})
	return &next, nil
}

// of returns the logins of a [trust.Identity].
func (t *LoginTokens) of(identity string) []*LoginToken {
	return slices.DeleteFunc(t.byMark.Values(), func(token *LoginToken) bool { return trust.Identity(token.User) != identity })
}

// LastLogin returns the wall-clock time of the newest login of a [trust.Identity] in milliseconds
// since 1970, or 0 if it has none.
func (t *LoginTokens) LastLogin(identity string) (wall int64) {
	for _, token := range t.of(identity) {
		wall = max(wall, token.WallDeadline-int64(token.TTL))
	}
	return wall
}

func (t *Tables) loginIsRoot(token *LoginToken) bool {
	u := t.userOfRules(token.rules)
	return u != nil && u.grants.root
}

// ruleNames returns "rule:NAME" for each login rule that the caller's JWT has matched. It returns
// nil if the caller has not logged in with a JWT.
func (s *Subject) ruleNames() (names []string) {
	if s.external != nil {
		for _, r := range s.tables.resolve(s.external.rules) {
			names = append(names, rulePrefix+r.Name)
		}
	}
	return names
}

// Identities returns the known JWT identities that match a name; see [trust.Selects]. An unknown
// name matches nothing, so that the operator notices a typo.
func (t *Tables) Identities(who string, logins *LoginTokens) (found []string) {
	add := func(names ...string) {
		for _, name := range names {
			if trust.Selects(who, name) && !slices.Contains(found, trust.Identity(name)) {
				found = append(found, trust.Identity(name))
			}
		}
	}
	for _, i := range t.issuers {
		add(i.lineage...)
	}
	for _, r := range t.rules {
		add(r.lineage...)
	}
	for _, u := range t.usersAndTokens() {
		add(u.lineage...)
	}
	for _, c := range t.cutoffs {
		add(c.identity)
	}
	for _, token := range logins.byMark.Values() {
		add(token.User)
	}
	return found
}

// trustSteps plans the steps for revoking someone's access through JWTs. The steps cover trusted
// issuers, login rules and external identities; see [Step].
func (t *Tables) trustSteps(o *Offboarding, who []string) (steps []Step) {
	for _, i := range t.issuers {
		s := o.step(who, i.lineage.with(issuerPrefix+i.Name), Step{Action: KeepCredential})
		if s.Action == KeepCredential {
			s.Reason += "; check its addresses"
			steps = append(steps, s)
		}
	}
	counts, people := t.CountLogins(o.Logins), o.externalNames()
	for _, r := range t.rules {
		s := o.step(who, r.lineage.with(rulePrefix+r.Name), Step{Action: Remove, Rule: r.Name, Root: r.grantsRoot()})
		condition := conditionFor(r, people)
		switch {
		case s.Ends():
			s.Reason += fmt.Sprintf("; unless you keep it, all its users lose access (logins: %d)", counts[r.Name])
		case condition != "":
			s.Action = cmp.Or(s.Action, UnknownOrigin)
			s.Reason = "its condition " + condition + " still names this person; change or delete the rule"
		}
		steps = append(steps, s)
	}
	for _, identity := range o.Identities {
		own := o.Logins.of(identity)
		steps = append(steps, Step{
			Credential: identity, Identity: identity, Action: RevokeToken, Root: slices.ContainsFunc(own, t.loginIsRoot),
			Reason: fmt.Sprintf("its logins (%d) and its JWTs; the issuer must refuse new ones", len(own)),
		})
	}
	return steps
}

// externalNames returns the OpenID Connect login names of the person whose access is being revoked.
func (o *Offboarding) externalNames() []string {
	names := slices.Clone(o.Identities)
	if strings.Contains(o.Who, "@") {
		// o.Who is an email address. Turn it into a login name without an issuer or a subject.
		names = append(names, trust.Name("", "", o.Who, "", ""))
	}
	for _, identity := range o.Identities {
		for _, login := range o.Logins.of(identity) {
			names = append(names, trust.Account(login.User))
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// conditionFor returns the condition of a login rule that names one of the given people, such as
// "sub=alice". It returns "" if there is none.
func conditionFor(r *rule, names []string) string {
	for _, condition := range r.Claims {
		_, value, _ := strings.Cut(condition, "=")
		asSubject := trust.Name(r.Issuer, value, "", "", "")
		if slices.ContainsFunc(names, func(name string) bool { return trust.Selects(value, name) || trust.Selects(asSubject, name) }) {
			return condition
		}
	}
	return ""
}
