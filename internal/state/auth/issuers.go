package auth

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// trusted contains the trusted JWT issuers, and the rules that give roles to their users. A change
// of these issuers and rules does not increment the auth revision.
type trusted struct {
	issuers []*issuer // sorted by name
	rules   []*rule   // sorted by serial
	cutoffs []cutoff  // oldest first
	counter uint64    // the last number that an issuer has received as its version, or a rule as its serial number
	// byRules caches the results of [Tables.userOfRules], so that all logins that match the same
	// rules share one set of permissions.
	byRules *sync.Map
}

type issuer struct {
	trust.Issuer
	lineage lineage
}

type rule struct {
	trust.Rule
	lineage lineage
}

func (r *rule) grantsRoot() bool { return r != nil && slices.Contains(r.Roles, kv.RootName) }

// TrustOp is the type of a [TrustChange]. The numbers are part of the log format.
type TrustOp uint8

// The types of changes of issuers and rules. The comment of each constant lists the fields of
// [TrustChange] that this type uses.
const (
	SetIssuer    TrustOp = iota + 1 // Issuer
	SetKeys                         // Issuer.Name, Issuer.Keys, and the current Issuer.Version
	DeleteIssuer                    // Issuer.Name
	SetRule                         // Rule, and the Issuer.URL for which its conditions were checked
	DeleteRule                      // Rule.Name
)

// TrustChange is a change of an issuer or a rule.
type TrustChange struct {
	Op     TrustOp
	Issuer trust.Issuer
	Rule   trust.Rule
}

// Issuers returns the issuers, sorted by name.
func (t *Tables) Issuers() (list []trust.Issuer) {
	for _, i := range t.issuers {
		list = append(list, i.Issuer)
	}
	return list
}

// Rules returns the login rules of all JWT issuers. The caller must not modify them.
func (t *Tables) Rules() []*trust.Rule {
	list := make([]*trust.Rule, len(t.rules))
	for i, r := range t.rules {
		list[i] = &r.Rule
	}
	return list
}

func (t *trusted) findIssuer(name string) *issuer {
	if at := slices.IndexFunc(t.issuers, func(i *issuer) bool { return i.Name == name }); at >= 0 {
		return t.issuers[at]
	}
	return nil
}

func (t *trusted) findRule(name string) *rule {
	if at := slices.IndexFunc(t.rules, func(r *rule) bool { return r.Name == name }); at >= 0 {
		return t.rules[at]
	}
	return nil
}

// putIssuer sets the issuer with this name to next, and gives it a new version. If next is nil, it
// deletes the issuer.
func (t *trusted) putIssuer(name string, next *issuer) {
	t.issuers = slices.DeleteFunc(slices.Clone(t.issuers), func(i *issuer) bool { return i.Name == name })
	if next != nil {
		next.Version = t.nextNumber()
		t.issuers = append(t.issuers, next)
		slices.SortFunc(t.issuers, func(a, b *issuer) int { return strings.Compare(a.Name, b.Name) })
	}
}

// editRules keeps the rules for which edit returns true, and adds the rules in more. edit receives
// a shallow copy, which it may change.
func (t *trusted) editRules(edit func(*rule) bool, more ...*rule) {
	for _, old := range t.rules {
		if r := *old; edit(&r) {
			more = append(more, &r)
		}
	}
	slices.SortFunc(more, func(a, b *rule) int { return cmp.Compare(a.Serial, b.Serial) })
	t.rules = more
	t.byRules = new(sync.Map)
}

func (t *trusted) nextNumber() uint64 {
	t.counter++
	return t.counter
}

// WithTrust applies c, a change of a JWT issuer or of a rule, and returns the new tables. The
// argument by is the caller that requests the change.
func (t *Tables) WithTrust(c *TrustChange, by *Subject) (_ *Tables, err error) {
	next := *t
	oldIssuer := t.findIssuer(c.Issuer.Name)
	oldRule := t.findRule(c.Rule.Name)
	// Only root may change a JWT issuer, or a login rule that grants the role root. Otherwise a
	// caller with [kv.ManageAuth] could make itself root.
	changesIssuer := c.Op < SetRule
	affectsRoot := oldRule.grantsRoot() || slices.Contains(c.Rule.Roles, kv.RootName)
	requiresRoot := changesIssuer || affectsRoot
	switch {
	case requiresRoot && !by.IsRoot():
		err = trust.ErrOnlyRoot
	case c.Op == SetIssuer:
		err = next.setIssuer(oldIssuer, &issuer{Issuer: c.Issuer, lineage: by.lineage()})
	case c.Op == SetRule:
		err = next.setRule(oldRule, &rule{Rule: c.Rule, lineage: by.lineage()}, c.Issuer.URL)
	case c.Op == DeleteRule && oldRule == nil:
		err = kv.Errorf(kv.NotFound, "no rule has the name %.80q", c.Rule.Name)
	case c.Op == DeleteRule:
		next.editRules(func(r *rule) bool { return r.Name != c.Rule.Name })
	case oldIssuer == nil:
		err = trust.NoIssuer(c.Issuer.Name)
	case c.Op == DeleteIssuer:
		next.putIssuer(oldIssuer.Name, nil)
		next.editRules(func(r *rule) bool { return r.Issuer != oldIssuer.Name })
	case c.Issuer.Version != oldIssuer.Version:
		err = trust.ErrChanged
	default: // SetKeys
		changed := *oldIssuer
		changed.Keys = c.Issuer.Keys
		next.putIssuer(changed.Name, &changed)
		err = changed.Check()
	}
	return &next, err
}

// acceptsSameJWTs reports whether two JWT issuers are duplicates of each other.
func (i *issuer) acceptsSameJWTs(other *issuer) bool {
	sameClaims := i.URL == other.URL && i.Audience == other.Audience
	// The issuers have the same signing keys if their key URLs or the keys themselves are equal.
	// This also holds for empty URLs, which stand for the Kubernetes API server.
	sameKeys := i.KeysURL == other.KeysURL || i.Keys == other.Keys
	return sameClaims && sameKeys && i.Browser == other.Browser
}

// setIssuer replaces the issuer old by next. If old is nil, it adds next as a new issuer.
func (t *Tables) setIssuer(old, next *issuer) error {
	twin := slices.IndexFunc(t.issuers, func(i *issuer) bool { return i != old && i.acceptsSameJWTs(next) })
	switch {
	case twin >= 0:
		return kv.Errorf(kv.Exists, "the issuer %s already accepts these JWTs; add a rule to it", t.issuers[twin].Name)
	case old == nil && len(t.issuers) >= trust.MaxIssuers:
		return kv.Errorf(kv.InvalidArgument, "too many issuers: the limit is %d", trust.MaxIssuers)
	case old == nil:
	case old.URL != next.URL:
		return kv.Errorf(kv.Exists, "the issuer %s has the URL %s, for which its rules were written; choose another name, or delete it first",
			old.Name, old.URL)
	case old.SameAs(next.Issuer):
		next.lineage = old.lineage
	default:
		// The JWT issuer's settings have changed, so end all logins that were accepted under the
		// old settings.
		t.editRules(func(r *rule) bool {
			if r.Issuer == old.Name {
				// Give the login rule a new serial number. This invalidates the existing logins,
				// which refer to the old number.
				r.Serial = t.nextNumber()
			}
			return true
		})
	}
	t.putIssuer(next.Name, next)
	return next.Check()
}

// setRule replaces the rule old by next. If old is nil, it adds next as a new rule.
func (t *Tables) setRule(old, next *rule, issuerURL string) error {
	for _, list := range [...]*[]string{&next.Roles, &next.Claims} {
		*list = slices.Compact(slices.Sorted(slices.Values(*list)))
	}
	missing := slices.IndexFunc(next.Roles, func(role string) bool { return !t.accessTokenRoleExists(role) })
	sameCallers := old != nil && old.selectsLike(next)
	switch i := t.findIssuer(next.Issuer); {
	case i == nil || i.URL != issuerURL:
		return trust.NoIssuer(next.Issuer)
	case missing >= 0:
		return fmt.Errorf("role %.80q: %w", next.Roles[missing], kv.ErrRoleNotFound)
	case old == nil && len(t.rules) >= trust.MaxRules:
		return kv.Errorf(kv.InvalidArgument, "too many rules: the limit is %d", trust.MaxRules)
	case sameCallers && next.TTL >= old.TTL:
		next.Serial = old.Serial // the logins of the rule remain valid
	default:
		next.Serial = t.nextNumber()
	}
	if sameCallers {
		// Check whether the update adds a role to the login rule. Only then is the caller recorded
		// as an additional creator of the rule.
		addsRole := !slices.Equal(commonRoles(next.Roles, old.Roles), next.Roles)
		if !addsRole {
			next.lineage = nil
		}
		next.lineage = old.lineage.with(next.lineage...)
	}
	t.editRules(func(r *rule) bool { return r.Name != next.Name }, next)
	return next.Check()
}

// selectsLike reports whether both rules match the same callers.
func (r *rule) selectsLike(other *rule) bool {
	return r.Issuer == other.Issuer && slices.Equal(r.Claims, other.Claims)
}
