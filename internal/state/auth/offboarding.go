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

// Step is one item in the plan of an [Offboarding]. It describes what happens to one credential, such as a user or a token.
type Step struct {
	// Credential is the name of the credential, with a prefix for its kind, such as "token:ci".
	Credential string
	// Action says what the offboarding does with the credential, for example [KeepCredential]. Reason explains this to the operator.
	Action, Reason string
	// The fields User, Rule, Identity and Token identify the affected credential, and at most one of them is set. None is set if this
	// [Step] concerns a JWT issuer.
	User, Rule, Identity string
	Token                kv.TokenID
	// Root is true if the credential has the role root.
	Root bool
	// Old is true if the offboarding is limited to recent credentials, and leaves this credential valid because of its age. This happens if
	// the credential or one of its creators is not in [Offboarding.Changed].
	Old bool
	// EndsCaller is true if this step deletes a rule that the caller's own login has matched. That ends the login, so this caller cannot
	// complete the offboarding.
	EndsCaller bool
}

// Offboarding selects the credentials of a person or machine whose access must end. A name without a prefix such as "user:"
// selects the user, the token and the machine with this name.
type Offboarding struct {
	// Who is the name of the person or machine.
	Who string
	// Keep contains the names of the credentials that the offboarding must not revoke or remove.
	Keep []string
	// Members are the names of the current members.
	Members []string
	// Caller is the caller that requests the offboarding. The offboarding does not end this caller's own credential.
	Caller Subject
	// Logins contains the external logins.
	Logins *LoginTokens
	// Identities contains the external (JWT) identities that match the field Who, as returned by [Tables.Identities].
	Identities []string
	// Changed contains the credentials and issuers that were created or changed since a time that the operator has given. If Changed
	// is not nil, the offboarding keeps all credentials that are not in it.
	Changed map[string]bool

	// Set by [Tables.PlanOffboarding].

	// old contains the credentials that are not in the field Changed. kept contains the credentials that the field Keep selects. The
	// offboarding keeps both groups, and also the credentials that they have created.
	old, kept map[string]bool
	// redirected contains the JWT issuers that are in the field Changed, and the rules of these issuers; see isRedirected.
	redirected map[string]bool
}

// lineageEntries converts a name or a token ID to the matching names in the form that a lineage uses, such as "user:alice".
func (t *Tables) lineageEntries(name string) []string {
	prefix := name[:strings.Index(name, ":")+1] // empty if name has no colon
	if slices.Contains([]string{userPrefix, machinePrefix, issuerPrefix, rulePrefix}, prefix) {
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

// PlanOffboarding returns a step for each credential of o.Who, for each credential that o.Who has created directly or indirectly, and
// for each credential of unknown origin. It only plans these steps, and does not execute them.
func (t *Tables) PlanOffboarding(o Offboarding) (steps []Step, err error) {
	who, find := t.lineageEntries(o.Who), t.tokenFinder()
	o.redirected = t.redirected(o.Changed)
	o.old = t.oldCredentials(o.Changed)
	o.kept = t.keptCredentials(&o)
	for _, a := range t.accessTokens.list {
		token := a.export()
		s := o.step(who, tokenLineage(a, find, 0), Step{Action: RevokeToken, Token: a.id, Root: a.grants.root})
		machine := token.MachineName()
		ofCurrentMember := machine != "" && slices.Contains(o.Members, machine)
		if s.Action == RevokeToken && ofCurrentMember {
			s.Action = KeepCredential
			s.Reason = "the current member " + machine + " needs it"
		}
		steps = append(steps, s)
	}
	for _, u := range t.users {
		s := Step{Action: DisablePassword, User: u.name, Root: u.grants.root}
		selected := slices.Contains(who, userPrefix+u.name)
		needsRemoval := selected || u.noPassword // for any other user, it is enough to disable the password
		switch {
		case needsRemoval && u.name != kv.RootName:
			s.Action = Remove
		case u.hash == "":
			continue
		}
		steps = append(steps, o.step(who, u.ownLineage(), s))
	}
	steps = append(steps, t.trustSteps(&o, who)...)
	for _, name := range o.Keep {
		if !keep(steps, t.lineageEntries(name), "you asked to keep it") {
			return nil, kv.Errorf(kv.InvalidArgument, "cannot keep %q: no user, token or rule has this name; nothing was changed", name)
		}
	}
	if own := o.Caller.lineage(); own != nil {
		credential := own[len(own)-1]
		keep(steps, []string{credential, trust.Identity(credential)}, "this request uses it")
	}
	ownRules := o.Caller.ruleNames()
	for i := range steps {
		s := &steps[i]
		if s.Ends() && slices.Contains(ownRules, s.Credential) {
			s.EndsCaller = true
			s.Reason += "; your login uses it, so the request needs another credential"
		}
	}
	t.keepLastRoot(steps)
	steps = slices.DeleteFunc(steps, func(s Step) bool { return s.Action == "" })
	slices.SortFunc(steps, func(a, b Step) int { return strings.Compare(a.Credential, b.Credential) })
	return steps, nil
}

// oldCredentials returns the names of the credentials that are not in changed, the set of recently created or changed credentials; see
// [Offboarding.Changed]. It returns nil if changed is nil.
func (t *Tables) oldCredentials(changed map[string]bool) map[string]bool {
	if changed == nil {
		return nil
	}
	old := map[string]bool{}
	for _, a := range t.accessTokens.list {
		token := a.export()
		// Never exempt the token of a machine from the offboarding because of its age: the machine stores the token's secret itself, and
		// not only a hash of it.
		forMachine := token.MachineName() != "" || token.IsJoinToken()
		old[a.name] = !changed[a.name] && !forMachine
	}
	for _, u := range t.users {
		old[userPrefix+u.name] = !changed[userPrefix+u.name]
	}
	for _, r := range t.rules { // a rule also changes with its issuer, because other people can then match it
		old[rulePrefix+r.Name] = !changed[rulePrefix+r.Name] && !changed[issuerPrefix+r.Issuer]
	}
	return old
}

// redirected returns the names of the JWT issuers that are in the set changed, including deleted issuers, and the names of their login
// rules. A change of an issuer can allow other people to match these rules; see [Offboarding.isRedirected].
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

// isRedirected reports whether name, an entry in a chain of creators, is a JWT issuer in o.Changed or a login rule of such an issuer. This
// matters because an attacker who has changed an issuer may have logged in with forged JWTs, even if the rule itself is trustworthy.
func (o *Offboarding) isRedirected(name string) bool { return o.redirected[name] }

// keptCredentials returns the names of the credentials that the offboarding must not revoke: those in o.Keep that exist.
func (t *Tables) keptCredentials(o *Offboarding) map[string]bool {
	kept, find := map[string]bool{}, t.tokenFinder()
	for _, name := range o.Keep {
		for _, entry := range t.lineageEntries(name) {
			user, isUser := strings.CutPrefix(entry, userPrefix)
			userExists := isUser && t.findUser([]byte(user)) != nil
			tokenExists := find(entry) != nil
			kept[entry] = strings.HasPrefix(entry, rulePrefix) || tokenExists || userExists
		}
	}
	return kept
}

// Ends reports whether this step of an offboarding plan ends the access of its credential: it revokes a token, removes the credential or
// disables a password.
func (s *Step) Ends() bool {
	return s.Action == RevokeToken || s.Action == Remove || s.Action == DisablePassword
}

// step decides whether the offboarding revokes or keeps one credential, and returns s with this decision. On entry, s.Action must be the
// action that would revoke the credential. The argument l is the credential's chain of creators, and the argument who contains the names of
// the offboarded person as they appear in such a chain. In the result, Action is empty if the credential is not related to that person.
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
			case isMachine && slices.Contains(o.Members, machine):
				// Keep the credential: the offboarded person has only invited this machine, and does not own the credentials that
				// were later created on it.
				s.Action = KeepCredential
				s.Reason = "from the current member " + machine + ", which it has invited"
			case o.kept[later]:
				s.Action = KeepCredential
				s.Reason = "from " + later + ", which remains"
			case o.old[later] && s.Ends() && !slices.ContainsFunc(l[k+1:], o.isRedirected):
				s.Action = KeepCredential
				s.Reason = "from " + later + ", which remains"
				s.Old = true
			}
		}
		if s.Ends() && o.old[s.Credential] {
			s.Action = KeepCredential
			s.Reason = "unchanged since the given time"
			s.Old = true
		}
		return s
	}
	s.Action = ""
	if slices.Contains(l, unknownCaller) {
		s.Action = UnknownOrigin
		s.Reason = "its origin is not recorded"
	}
	return s
}

// keep changes an offboarding plan (the list steps) so that the credentials with the given names remain valid. It reports whether the plan
// contains at least one of these credentials.
func keep(steps []Step, names []string, reason string) (found bool) {
	for i := range steps {
		if s := &steps[i]; slices.Contains(names, s.Credential) {
			found = true
			if s.Ends() {
				s.Action = KeepCredential
				s.Reason = reason
			}
		}
	}
	return found
}

// keepLastRoot changes an offboarding plan (the list steps) so that at least one permanent root credential remains valid. Otherwise, nobody
// could administer the cluster. The list must contain a [Step] for each credential.
func (t *Tables) keepLastRoot(steps []Step) {
	var last *Step
	for i := range steps {
		s := &steps[i]
		if t.isPermanentRoot(s) {
			last = s
			if !s.Ends() {
				return
			}
		}
	}
	if last != nil {
		last.Action = KeepCredential
		last.Reason = "it is the last permanent root credential"
	}
}

// isPermanentRoot reports whether the credential in s is the user root, or a root token that neither expires nor is suspended.
func (t *Tables) isPermanentRoot(s *Step) bool {
	switch {
	case !s.Root:
		return false
	case s.User == kv.RootName:
		return true
	}
	return s.Token != kv.TokenID{} && t.findAccessToken(s.Token).isPermanentRoot()
}
