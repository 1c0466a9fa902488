package oidc

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// claims is the payload of a JWT, or an object in it.
type claims map[string]any

func parseClaims(payload []byte) (c claims, err error) {
	d := json.NewDecoder(bytes.NewReader(payload))
	d.UseNumber() // an ID can exceed the precision of a float
	err = d.Decode(&c)
	return c, err
}

// removeUnverifiedEmail deletes the JWT claim "email" if the issuer marks it as unverified, and
// returns the deleted address. Anybody could have entered such an address. The mark is in the claim
// "email_verified", or in "xms_edov" for Microsoft Entra ID.
func (c claims) removeUnverifiedEmail() (email string) {
	for _, name := range [...]string{"email_verified", "xms_edov"} {
		_, stated := c[name]
		verified := c.first(name) == "true" || c.first(name) == "1"
		if stated && !verified {
			email = c.first("email")
			delete(c, "email")
			break
		}
	}
	return email
}

// values returns the text of a claim, or all texts if the claim is a list. A name of the form
// OBJECT.FIELD selects a field of a nested object.
func (c claims) values(name string) (texts []string) {
	list, isList := c[name].([]any)
	if !isList {
		list = []any{c[name]}
	}
	for _, v := range list {
		switch v.(type) {
		case string, bool, json.Number:
			if v != "" {
				texts = append(texts, fmt.Sprint(v))
			}
		}
	}
	for at := range name {
		if name[at] != '.' {
			continue
		}
		// The name "a.b" can mean a claim called "a.b", or the field b of the object a. The object
		// takes precedence.
		if inner, ok := c[name[:at]].(map[string]any); ok {
			return claims(inner).values(name[at+1:])
		}
	}
	return texts
}

func (c claims) first(name string) string { return cmp.Or(c.values(name)...) }

// name derives the caller's name from the claims of a JWT.
func (c claims) name(i *trust.Issuer, subject, unverifiedEmail string) string {
	const maxStated = 64
	issuer, stated := i.Name, cmp.Or(unverifiedEmail, c.first("preferred_username"))
	if i.Browser && c.first("email") == "" && len(stated) <= maxStated {
		// Label the user name or email address from the JWT as "unverified". Users can choose this
		// text freely, so it must never be used to look up a caller.
		return trust.Name(issuer, subject, "", "unverified", stated)
	}
	for _, instance := range [...][2]string{{"pod", "kubernetes.io.pod.name"}, {"run", "run_id"}, {"job", "job_id"}} {
		if value := c.first(instance[1]); value != "" {
			return trust.Name(issuer, subject, c.first("email"), instance[0], value)
		}
	}
	return trust.Name(issuer, subject, c.first("email"), "", "")
}

// fails reports whether the claims violate a condition. A condition names a claim and a pattern,
// and is met if any value of this claim matches the pattern. A missing claim therefore always
// violates the condition.
func (c claims) fails(condition string) bool {
	name, pattern, _ := strings.Cut(condition, "=")
	return !slices.ContainsFunc(c.values(name), func(value string) bool { return matches(pattern, value) })
}

// matches reports whether the whole value matches a pattern, in which * stands for any text.
func matches(pattern, value string) bool {
	literal, pattern, more := strings.Cut(pattern, "*")
	value, ok := strings.CutPrefix(value, literal)
	for ok && more {
		literal, pattern, more = strings.Cut(pattern, "*")
		if !more {
			return strings.HasSuffix(value, literal)
		}
		_, value, ok = strings.Cut(value, literal)
	}
	return ok && value == ""
}

// describe returns a text for error messages. The text shows the value that the JWT has for the
// claim named in condition.
func (c claims) describe(condition string) string {
	name, _, _ := strings.Cut(condition, "=")
	switch values := c.values(name); {
	case values != nil:
		return fmt.Sprintf("%s is %.300q", name, strings.Join(values, ", "))
	case c.first("_claim_names."+name) != "":
		return name + " is missing, because the issuer omits a list that is too long"
	case name == "email":
		return "email is missing or not verified"
	}
	return name + " is missing"
}

// match returns the serial numbers of all rules that match the identity, and the shortest TTL among
// these rules.
func (id *identity) match(rules []*trust.Rule) (serials []uint64, ttl time.Duration) {
	ttl = trust.MaxTTL
	for _, r := range rules {
		if r.Issuer == id.issuer.Name && !slices.ContainsFunc(r.Claims, id.claims.fails) {
			serials, ttl = append(serials, r.Serial), min(ttl, r.TTL)
		}
	}
	return serials, ttl
}

// noRule returns the error for a JWT that matches no login rule.
func (id *identity) noRule(rules []*trust.Rule) error {
	const maxParts = 8
	parts := []string{"no rule matches " + id.name}
	var described []string
	// Quote the JWT claims that the rules test, so that an administrator can fix the rules. A
	// browser login offers no other way to see the claims.
	for _, r := range rules {
		for _, condition := range r.Claims {
			if name, _, _ := strings.Cut(condition, "="); r.Issuer == id.issuer.Name && len(parts) < maxParts && !slices.Contains(described, name) {
				parts, described = append(parts, id.claims.describe(name)), append(described, name)
			}
		}
	}
	lacksClaim := slices.ContainsFunc(described, func(name string) bool { return id.claims.values(name) == nil })
	if id.issuer.Browser && lacksClaim {
		parts = append(parts, "the issuer must put each claim into the ID token, because Concord does not read the UserInfo endpoint")
	}
	return &refusedError{reason: strings.Join(parts, "; "), cause: "no rule of the issuer " + id.issuer.Name + " matches the JWT"}
}

func (id *identity) explain(rules []*trust.Rule) (lines []string) {
	if id.issuer.Browser {
		lines = append(lines, "issuer "+id.issuer.Name+": accepts this JWT only at the end of a login with a browser")
	}
	for _, r := range rules {
		if r.Issuer != id.issuer.Name {
			continue
		}
		result := "matches, and grants " + cmp.Or(strings.Join(r.Roles, ", "), "no role")
		if at := slices.IndexFunc(r.Claims, id.claims.fails); at >= 0 {
			result = "needs " + r.Claims[at] + ", but " + id.claims.describe(r.Claims[at])
		}
		lines = append(lines, "rule "+r.Name+": "+result)
	}
	return lines
}

// ownerClaims lists public issuers, from which anybody can get a JWT. It maps each issuer to the
// claims that reliably identify one customer. Repository and organization names are not reliable:
// once a name is given up, another customer can take it.
var ownerClaims = map[string][]string{
	"https://token.actions.githubusercontent.com": {"repository_id", "repository_owner_id", "enterprise_id"},
	"https://gitlab.com":                          {"project_id", "namespace_id"},
	"https://accounts.google.com":                 {"hd", "sub", "email"},
}

// checkConditions rejects the conditions of a login rule if they are malformed, or could match
// every JWT of the issuer.
//
// Anybody can get a JWT from a public issuer such as GitHub. For these issuers, one condition must
// identify the customer without wildcards; see ownerClaims.
func checkConditions(conditions []string, issuer *trust.Issuer) error {
	owners, selects := ownerClaims[issuer.URL], false
	// For browser logins, require a condition that names a person or group. The JWT of a browser
	// login has no claim for a project or repository.
	if owners != nil && issuer.Browser && !slices.Contains(owners, "sub") {
		owners = []string{"sub", "email", "groups_direct"}
	}
	for _, condition := range conditions {
		name, pattern, _ := strings.Cut(condition, "=")
		if name == "" || pattern == "" || strings.ContainsAny(name[len(name)-1:], " !<>~") || strings.ContainsAny(pattern[:1], ` ="'~`) {
			return kv.Errorf(kv.InvalidArgument, "invalid condition %q: write CLAIM=PATTERN, without quotes or other operators", condition)
		}
		if owners != nil {
			selects = selects || slices.Contains(owners, name) && !strings.Contains(pattern, "*")
		} else {
			selects = selects || name != "iss" && name != "aud" && strings.Trim(pattern, "*") != ""
		}
	}
	switch {
	case selects:
		return nil
	case owners != nil:
		return kv.Errorf(kv.InvalidArgument, "everybody can get a JWT from %s, so a rule needs an exact value for one of these claims: %s",
			issuer.URL, strings.Join(owners, ", "))
	}
	return kv.Errorf(kv.InvalidArgument, "the conditions can match every JWT of the issuer; add one for a subject, a group or a namespace")
}
