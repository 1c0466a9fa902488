package auth

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// cutoff refuses the JWTs of a [trust.Identity] that were issued up to a time, in milliseconds since 1970.
type cutoff struct {
	identity string
	time     int64
}

const (
	// maxCutoffs is so high that the JWTs of a dropped cutoff have long expired.
	maxCutoffs = 1000
	// issuerClockLead is the time in milliseconds by which the clock of an issuer may be ahead.
	issuerClockLead = 60_000
)

// Offboarded reports whether a JWT of the caller with this name can be older than its offboarding.
func (t *Tables) Offboarded(name string, issuedAt int64) bool {
	identity := trust.Identity(name)
	return slices.ContainsFunc(t.cutoffs, func(c cutoff) bool { return issuedAt <= c.time && c.identity == identity })
}

// LogOut deletes the logins of a [trust.Identity], and returns tables that refuse its present JWTs.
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
	next.cutoffs = append(others[max(0, len(others)+1-maxCutoffs):], cutoff{identity, wall + issuerClockLead})
	return &next, nil
}

func (t *LoginTokens) of(identity string) []*LoginToken {
	return slices.DeleteFunc(t.byMark.Values(), func(token *LoginToken) bool { return trust.Identity(token.User) != identity })
}

func (t *Tables) loginIsRoot(token *LoginToken) bool {
	u := t.userOfRules(token.rules)
	return u != nil && u.grants.root
}

// ruleNames returns "rule:NAME" for each rule of the caller.
func (s *Subject) ruleNames() (names []string) {
	if s.external != nil {
		for _, r := range s.tables.resolve(s.external.rules) {
			names = append(names, rulePrefix+r.Name)
		}
	}
	return names
}

// Identities returns each [trust.Identity] that a name selects. It returns only known ones, so that a mistyped name
// does not look like a success.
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

// trustSteps returns the steps of an offboarding for issuers, rules and external identities.
func (t *Tables) trustSteps(o *Offboarding, who []string) (steps []Step) {
	for _, i := range t.issuers {
		if s := o.step(who, i.lineage.with(issuerPrefix+i.Name), Step{Action: KeepCredential}); s.Action == KeepCredential {
			s.Reason += "; check its addresses"
			steps = append(steps, s)
		}
	}
	counts, people := t.CountLogins(o.Logins), o.externalNames()
	for _, r := range t.rules {
		s := o.step(who, r.lineage.with(rulePrefix+r.Name), Step{Action: Remove, Rule: r.Name, Root: r.grantsRoot()})
		if s.Ends() {
			s.Reason += fmt.Sprintf("; unless you keep it, all its users lose access (logins: %d)", counts[r.Name])
		} else if condition := conditionFor(r, people); condition != "" {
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

// externalNames returns the known names of the identities, and o.Who as an email address of any issuer.
func (o *Offboarding) externalNames() []string {
	names := slices.Clone(o.Identities)
	if strings.Contains(o.Who, "@") {
		names = append(names, trust.Name("", "", o.Who, "", ""))
	}
	for _, identity := range o.Identities {
		for _, login := range o.Logins.of(identity) {
			names = append(names, trust.Account(login.User))
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// conditionFor returns a condition of r that has the subject or the email address in one of these names, or "".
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
