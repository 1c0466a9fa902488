package auth

import (
	"slices"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// Holding is what a member says about the root token of its machine. An empty field is unknown.
type Holding struct {
	// Token is the ID of the token.
	Token string
	// Join is the result of [Tables.JoinOf] from before the machine's first key rotation. The
	// token from a rotation has no lineage.
	Join string
}

// tokensIssuedFor returns the root tokens that the cluster has issued for a machine name. There can
// be several: a join may use the name of a stopped member, and need not be completed.
func (t *Tables) tokensIssuedFor(name string) (issued []*accessToken) {
	for _, a := range t.accessTokens.list {
		if name != "" && a.issuedFor() == name {
			issued = append(issued, a)
		}
	}
	return issued
}

// issuedFor returns the machine name for which the cluster has issued a, or "".
func (a *accessToken) issuedFor() string {
	if a.creator != "" { // up to 0.5.0, callers could set the machine
		return ""
	}
	token := a.export()
	return token.MachineName()
}

// completed adds what the tables show to the statement h of the member with this name. It discards
// a statement about a token of another name, as after a copy of another machine's key files.
func (t *Tables) completed(name string, h Holding) Holding {
	for _, a := range t.tokensIssuedFor(name) {
		if a.id.String() != h.Token {
			continue
		}
		if len(a.lineage) > 0 {
			h.Join = joinName(a.lineage[len(a.lineage)-1], a.name)
		}
		return h
	}
	return Holding{}
}

// JoinOf identifies the join in which a member has received its first root token, or returns "".
func (t *Tables) JoinOf(member string, h Holding) string { return t.completed(member, h).Join }

// joinName identifies a join by two entries of a [lineage]: the join token, and the root token.
func joinName(invitation, token string) string { return invitation + " > " + token }

// keepIfHeld keeps the token a, which s would revoke, if a current member holds it.
func (o *Offboarding) keepIfHeld(s *Step, a *accessToken) {
	name := a.issuedFor()
	held, isMember := o.held[name]
	if !isMember || name == "" {
		return
	}
	s.members = append(s.members, name)
	switch held.Token {
	case a.id.String():
		s.Action = KeepCredential
		s.Reason = "the current member " + name + " needs it"
	case "":
		s.doubt = "the member " + name + " has not said whether it holds this token"
	}
}

// keepIfCreatedOnMember keeps a credential that was created with the token of a current member.
// Whoever has invited the member does not own its credentials. l is three entries of a lineage.
func (o *Offboarding) keepIfCreatedOnMember(s *Step, l lineage) {
	invitation, token := l[0], l[2]
	name, isMachine := strings.CutPrefix(l[1], machinePrefix)
	held, isMember := o.held[name]
	if !isMachine || !isMember || !strings.HasPrefix(invitation, tokenPrefix+kv.JoinTokenPrefix) {
		return
	}
	s.members = append(s.members, name)
	switch held.Join {
	case joinName(invitation, token):
		s.Action = KeepCredential
		s.Reason = "from the current member " + name + ", which it has invited"
	case "":
		s.doubt = "it comes from the member " + name + ", or from another machine with this name"
	}
}

// Undecided reports whether s would end a credential that may belong to a current member. Such a
// step must not be executed.
func (s *Step) Undecided() bool { return s.Ends() && s.doubt != "" }

// MembersToAsk returns the names of the members whose [Holding] can change a plan.
func MembersToAsk(steps []Step) (names []string) {
	for i := range steps {
		names = append(names, steps[i].members...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}
