package auth

import (
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
)

// The actions of a [Step].
const (
	RevokeToken     = "revoke"
	Remove          = "delete"
	DisablePassword = "disable-password"
	KeepCredential  = "keep"
	UnknownOrigin   = "unknown"
)

// Step says what an offboarding does with one credential.
type Step struct {
	// Credential is an entry of a lineage. One of User, Rule, Identity and Token is set.
	Credential, Action, Reason string
	User, Rule, Identity       string
	Token                      kv.TokenID
	Root                       bool
	// Old is true if the credential remains because it, or one of its creators, is not in [Offboarding.Changed].
	Old bool
}

// Offboarding selects credentials. A name without the prefix "user:", "token:" or "machine:" stands for all three.
type Offboarding struct {
	Who  string
	Keep []string
	// Members are the names of the current members.
	Members []string
	Caller  Subject
	Logins  *LoginTokens // the external ones
	// Identities is the result of [Tables.Identities] for Who.
	Identities []string
	// Changed contains the credentials and issuers that were created or changed since a time. If it is not nil, the others remain.
	Changed map[string]bool

	// Set by [Tables.PlanOffboarding]. The credentials that come from one in these sets remain, too.
	old, kept map[string]bool
	// redirected contains the changed issuers and their rules.
	redirected map[string]bool
}

// forms returns the entries of a lineage that a name or the ID of a token selects.
func (t *Tables) forms(name string) []string {
	if slices.Contains([]string{userPrefix, machinePrefix, issuerPrefix, rulePrefix}, name[:strings.Index(name, ":")+1]) {
		return []string{name}
	}
	label, isToken := strings.CutPrefix(name, tokenPrefix)
	for _, a := range t.accessTokens.list {
		if a.id.String() == label {
			return []string{a.name}
		}
	}
	if isToken {
		return []string{name}
	}
	return []string{userPrefix + name, tokenPrefix + name, machinePrefix + name}
}

// PlanOffboarding returns the credentials of o.Who, those that it has created directly or indirectly, and those of unknown origin.
func (t *Tables) PlanOffboarding(o Offboarding) (steps []Step, err error) {
	who, find := t.forms(o.Who), t.tokenFinder()
	o.redirected = t.redirected(o.Changed)
	o.old, o.kept = t.oldCredentials(o.Changed), t.keptCredentials(&o)
	for _, a := range t.accessTokens.list {
		token := a.export()
		s := o.step(who, tokenLineage(a, find, 0), Step{Action: RevokeToken, Token: a.id, Root: a.grants.root})
		if machine := token.MachineName(); s.Action == RevokeToken && machine != "" && slices.Contains(o.Members, machine) {
			s.Action, s.Reason = KeepCredential, "the current member "+machine+" needs it"
		}
		steps = append(steps, s)
	}
	for _, u := range t.users {
		s := Step{Action: DisablePassword, User: u.name, Root: u.grants.root}
		if u.name != kv.RootName && (u.noPassword || slices.Contains(who, userPrefix+u.name)) {
			s.Action = Remove
		} else if u.hash == "" {
			continue
		}
		steps = append(steps, o.step(who, u.ownLineage(), s))
	}
	steps = append(steps, t.trustSteps(&o, who)...)
	for _, name := range o.Keep {
		if !keep(steps, t.forms(name), "you asked to keep it") {
			return nil, kv.Errorf(kv.InvalidArgument, "cannot keep %q: no user, token or rule has this name; nothing was changed", name)
		}
	}
	if own := o.Caller.lineage(); own != nil {
		keep(steps, []string{own[len(own)-1], trust.Identity(own[len(own)-1])}, "this request uses it")
	}
	keep(steps, o.Caller.ruleNames(), "this request uses it")
	t.keepLastRoot(steps)
	steps = slices.DeleteFunc(steps, func(s Step) bool { return s.Action == "" })
	slices.SortFunc(steps, func(a, b Step) int { return strings.Compare(a.Credential, b.Credential) })
	return steps, nil
}

// oldCredentials returns the credentials that are not in changed, or nothing if changed is nil.
func (t *Tables) oldCredentials(changed map[string]bool) map[string]bool {
	if changed == nil {
		return nil
	}
	old := map[string]bool{}
	for _, a := range t.accessTokens.list {
		token := a.export()
		forMachine := token.MachineName() != "" || token.IsJoinToken() // a machine stores this secret, and not only its hash
		old[a.name] = !changed[a.name] && !forMachine
	}
	for _, u := range t.users {
		old[userPrefix+u.name] = !changed[userPrefix+u.name]
	}
	for _, r := range t.rules { // other settings of its issuer let other people meet a rule
		old[rulePrefix+r.Name] = !changed[rulePrefix+r.Name] && !changed[issuerPrefix+r.Issuer]
	}
	return old
}

// redirected returns the issuers in changed, also deleted ones, and their rules.
func (t *Tables) redirected(changed map[string]bool) map[string]bool {
	names := map[string]bool{}
	for name := range changed { // the order has no effect
		names[name] = changed[name] && strings.HasPrefix(name, issuerPrefix)
	}
	for _, r := range t.rules {
		names[rulePrefix+r.Name] = changed[issuerPrefix+r.Issuer]
	}
	return names
}

// isRedirected reports whether a thief can have passed this entry of a lineage with JWTs of its own, whoever has created the rule.
func (o *Offboarding) isRedirected(name string) bool { return o.redirected[name] }

// keptCredentials returns the existing credentials that o.Keep selects, and the rules of the caller.
func (t *Tables) keptCredentials(o *Offboarding) map[string]bool {
	kept, find := map[string]bool{}, t.tokenFinder()
	for _, name := range slices.Concat(o.Keep, o.Caller.ruleNames()) {
		for _, form := range t.forms(name) {
			user, isUser := strings.CutPrefix(form, userPrefix)
			kept[form] = strings.HasPrefix(form, rulePrefix) || find(form) != nil || isUser && t.findUser([]byte(user)) != nil
		}
	}
	return kept
}

// Ends reports whether the step changes its credential.
func (s *Step) Ends() bool {
	return s.Action == RevokeToken || s.Action == Remove || s.Action == DisablePassword
}

// step completes s. The action is empty for a credential of somebody else.
func (o *Offboarding) step(who []string, l lineage, s Step) Step {
	s.Credential = l[len(l)-1]
	for i, name := range slices.Backward(l) {
		if !slices.Contains(who, name) && !slices.Contains(o.Identities, trust.Identity(name)) {
			continue
		}
		if i == len(l)-1 {
			s.Reason = "its own"
			return s
		}
		s.Reason = "from " + strings.Join(l[i:len(l)-1], " > ")
		for k := i + 1; k < len(l)-1; k++ {
			later := l[k]
			machine, isMachine := strings.CutPrefix(later, machinePrefix)
			switch {
			case isMachine && slices.Contains(o.Members, machine): // whoever has invited a machine does not own all that is done there
				s.Action, s.Reason = KeepCredential, "from the current member "+machine+", which it has invited"
			case o.kept[later]:
				s.Action, s.Reason = KeepCredential, "from "+later+", which remains"
			case o.old[later] && s.Ends() && !slices.ContainsFunc(l[k+1:], o.isRedirected):
				s.Action, s.Reason, s.Old = KeepCredential, "from "+later+", which remains", true
			}
		}
		if s.Ends() && o.old[s.Credential] {
			s.Action, s.Reason, s.Old = KeepCredential, "unchanged since the given time", true
		}
		return s
	}
	s.Action = ""
	if slices.Contains(l, unknownCaller) {
		s.Action, s.Reason = UnknownOrigin, "its origin is not recorded"
	}
	return s
}

func keep(steps []Step, names []string, reason string) (found bool) {
	for i := range steps {
		if s := &steps[i]; slices.Contains(names, s.Credential) {
			found = true
			if s.Ends() {
				s.Action, s.Reason = KeepCredential, reason
			}
		}
	}
	return found
}

// keepLastRoot needs a step for each credential.
func (t *Tables) keepLastRoot(steps []Step) {
	var last *Step
	for i := range steps {
		s := &steps[i]
		if s.Root && (s.User == kv.RootName || s.Token != kv.TokenID{} && t.findAccessToken(s.Token).isPermanentRoot()) {
			last = s
			if !s.Ends() {
				return
			}
		}
	}
	if last != nil {
		last.Action, last.Reason = KeepCredential, "it is the last permanent root credential"
	}
}
