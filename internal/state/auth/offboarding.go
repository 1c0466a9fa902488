package auth

import (
	"errors"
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

// Step is one item in the plan of an [Offboarding]. It describes what happens to one credential,
// such as a user or a token.
type Step struct {
	// Credential is the name of the credential, with a prefix for its kind, such as "token:ci".
	Credential string
	// Action says what happens to the credential, for example [KeepCredential]. Reason tells the
	// operator why.
	Action, Reason string
	// The fields User, Rule, Identity and Token identify the affected credential, and at most one
	// of them is set. None is set if this [Step] concerns a JWT issuer.
	User, Rule, Identity string
	Token                kv.TokenID
	// Root is true if the credential has the role root.
	Root bool
	// Old is true if the credential stays valid because it, or one of its creators, has not changed
	// recently; see [Offboarding.Changed].
	Old bool
	// EndsCaller is true if this step deletes the login rule that the caller has logged in with.
	// The caller would be logged out before finishing the remaining steps.
	EndsCaller bool

	members []string // see [MembersToAsk]
	doubt   string   // see [Step.Undecided]
}

// Offboarding is a request to end the access of a person or machine. Names in it can have a prefix,
// as in "user:alice". A plain "alice" selects the user, the token and the machine with this name.
type Offboarding struct {
	// Who is the name of the person or machine.
	Who string
	// Keep contains the names of the credentials that the offboarding must not revoke or remove.
	Keep []string
	// Members are the names of the current members.
	Members []string
	// Holdings contains the responses of the [MembersToAsk], by name.
	Holdings map[string]Holding
	// Caller is the client that has requested the offboarding. The credential that it uses for this
	// request is never revoked, even if a person offboards themselves.
	Caller Subject
	// Logins contains the external logins.
	Logins *LoginTokens
	// Identities lists the JWT identities of the person or machine that loses access
	// (Offboarding.Who); see [Tables.Identities].
	Identities []string
	// Changed contains the names of recently created or modified credentials and JWT issuers. If it
	// is not nil, unchanged credentials stay valid.
	//
	// The credentials of [Offboarding.Who], machines' root tokens and join tokens can be revoked
	// even if they are unchanged.
	Changed map[string]bool

	// Set by [Tables.PlanOffboarding].

	// These sets list credentials that stay valid. Any credential created through one of them stays
	// valid too.
	//   - old: the credentials that have not changed recently; see [Offboarding.Changed].
	//   - kept: the credentials that the operator has exempted; see [Offboarding.Keep].
	old, kept map[string]bool
	// redirected contains the recently changed JWT issuers and their login rules. An attacker may
	// have changed these issuers to log in with forged JWTs.
	redirected map[string]bool
	held       map[string]Holding // has an entry for each current member
}

// lineageEntries returns the full credential names that a short name or a token ID can stand for.
// For example, "alice" gives "user:alice", "token:alice" and "machine:alice".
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

// PlanOffboarding plans how to lock out the person or machine o.Who, but changes nothing. It
// returns one step for each credential that:
//   - belongs to o.Who,
//   - was created by o.Who, directly or indirectly, or
//   - has an unknown creator.
func (t *Tables) PlanOffboarding(o Offboarding) (steps []Step, err error) {
	who, find := t.lineageEntries(o.Who), t.tokenFinder()
	o.redirected = t.redirected(o.Changed)
	o.old = t.oldCredentials(o.Changed)
	o.kept = t.keptCredentials(&o)
	o.held = map[string]Holding{}
	for _, name := range o.Members {
		o.held[name] = t.completed(name, o.Holdings[name])
	}
	for _, a := range t.accessTokens.list {
		s := o.step(who, tokenLineage(a, find, 0), Step{Action: RevokeToken, Token: a.id, Root: a.grants.root})
		if s.Ends() {
			o.keepIfHeld(&s, a)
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
		if s.Undecided() {
			s.Reason += "; undecided, so the request will skip it and fail: " + s.doubt
		}
		if s.Ends() && slices.Contains(ownRules, s.Credential) {
			s.EndsCaller = true
			s.Reason += "; your login uses it, so the request needs another credential"
		}
	}
	t.keepLastRoot(steps, &o.Caller)
	steps = slices.DeleteFunc(steps, func(s Step) bool { return s.Action == "" })
	slices.SortFunc(steps, func(a, b Step) int { return strings.Compare(a.Credential, b.Credential) })
	return steps, nil
}

// oldCredentials returns the credentials that may stay valid because they have not changed
// recently; see [Offboarding.Changed].
func (t *Tables) oldCredentials(changed map[string]bool) map[string]bool {
	if changed == nil {
		return nil
	}
	old := map[string]bool{}
	for _, a := range t.accessTokens.list {
		token := a.export()
		// A machine's root token or a join token can be revoked regardless of its age. Machines
		// store their tokens in plain text, so even an old one may have been stolen recently.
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

// redirected returns the names of the recently changed or deleted JWT issuers, and of their login
// rules; see [Offboarding.Changed]. An attacker may have redirected these issuers to other signing
// keys.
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

// isRedirected reports whether an attacker may have tampered with the named JWT issuer, or with the
// issuer of the named login rule; see [Tables.redirected].
func (o *Offboarding) isRedirected(name string) bool { return o.redirected[name] }

// keptCredentials returns the credentials that stay valid when a person or machine loses access.
// These are the existing credentials that o.Keep names.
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

// Ends reports whether this step makes a credential unusable, by revoking, removing or disabling
// it.
func (s *Step) Ends() bool {
	return s.Action == RevokeToken || s.Action == Remove || s.Action == DisablePassword
}

// step decides what happens to one credential when a person loses access. The returned Action is
// empty if the credential is unrelated to that person.
//
// The parameter "who" lists the person's names. The lineage l shows who created whom, and ends with
// the credential itself, as in ["user:alice", "token:ci"].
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
			if k+1 < len(l)-1 { // otherwise, the credential could be the machine's own token
				o.keepIfCreatedOnMember(&s, l[k-1:k+2])
			}
			switch {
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

// keep exempts the named credentials from a plan to revoke access. It reports whether the plan
// contains any of them.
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

// keepLastRoot cancels the step that would end the last of the [Tables.UsableRoots].
func (t *Tables) keepLastRoot(steps []Step, by *Subject) {
	for i := range steps {
		s := &steps[i]
		if !s.Root || !s.Ends() {
			continue
		}
		next, err := t.afterStep(s)
		endsLast := err == nil && t.UsableRoots(by) > 0 && next.UsableRoots(by) == 0
		switch {
		case endsLast, errors.Is(err, kv.ErrLastRoot):
			s.Action = KeepCredential
			s.Reason = "it is the last permanent root credential"
		case err == nil:
			t = next
		}
	}
}

// afterStep returns the tables after the end of the user or access token of s.
func (t *Tables) afterStep(s *Step) (*Tables, error) {
	switch {
	case s.Token != kv.TokenID{}:
		return t.RevokeAccessToken(s.Token)
	case s.Action == DisablePassword:
		return t.With(&Change{Op: SetPassword, Name: s.User})
	case s.User != "":
		return t.With(&Change{Op: DeleteUser, Name: s.User})
	}
	return t, nil
}
