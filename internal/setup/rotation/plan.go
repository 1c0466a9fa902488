package rotation

import (
	"cmp"
	"slices"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// report is a member's key rotation status, with which it responds to every [request]. It contains
// no secret.
type report struct {
	Member kv.MemberID `json:"member,string"`
	// Refusal says why the member cannot take part in a key rotation.
	Refusal string  `json:"refusal,omitempty"`
	Version version `json:"version"`
	Phase   phase   `json:"phase"`
	// Keys identifies the cluster secrets and certificate authorities that the member uses now. If
	// they do not yet match the current phase of the key rotation, the field Unsettled gives the
	// reason.
	Keys      kv.KeyReport `json:"keys"`
	Unsettled string       `json:"unsettled,omitempty"`
	// Token is the ID of the root token of this member's machine, and Join is [state.Join]. With
	// stored keys of 0.5.0 or earlier, a member knows only a token from a key rotation.
	Token string `json:"token,omitempty"`
	Join  string `json:"join,omitempty"`
}

// participant is a member that takes part in a key rotation, with its progress report. addr is the
// peer address at which it has responded.
type participant struct {
	kv.Member
	addr   string
	report report
}

func label(m *kv.Member) string { return cmp.Or(m.Name, m.ID.String()) }

// phaseIn returns the phase that the member p has reached in the key rotation v.
func (p *participant) phaseIn(v version) phase {
	switch keys := &p.report.Keys; {
	case p.report.Version == v:
		return p.report.Phase
	case slices.Equal(keys.Secrets, []string{v.Secret}) && slices.Equal(keys.Authorities, []string{v.Authority}):
		return checked // the member has joined after the rotation, so it has only the new keys
	}
	return unaware
}

// recipients returns the sorted IDs of the members as one string, so that two sets of members can
// be compared.
func recipients(members []participant) string {
	ids := make([]string, len(members))
	for i := range members {
		ids[i] = members[i].ID.String()
	}
	slices.Sort(ids)
	return strings.Join(ids, ",")
}

// decision is the next step of a rotation.
type decision struct {
	step kv.KeyRotationStep
	// version identifies the newest key rotation that any member knows.
	version version
	// The field create is true if a new key rotation must be started, and false if the current one
	// continues.
	create bool
	now    bool // the rotation that the step creates or continues has no transition period
	// targets lists the members that must advance in the key rotation. The field "to" is the phase
	// that they must reach.
	targets []participant
	to      phase
	revoke  []kv.AccessToken
}

var (
	errNoRotation = kv.Errorf(kv.FailedPrecondition, "no replacement of the keys is in progress")
	errExposed    = kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "the members have changed since the new keys were sent"),
		"repeat the command with --now, which creates other keys")
)

// decide returns the next action of a key rotation. members contains all members except those that
// the request r excludes.
func decide(r kv.KeyRotation, members []participant, tokens []kv.AccessToken) (d decision, err error) {
	d.version = slices.MaxFunc(members, func(a, b participant) int { return a.report.Version.compare(b.report.Version) }).report.Version
	lowest, highest := checked, unaware
	for i := range members {
		lowest, highest = min(lowest, members[i].phaseIn(d.version)), max(highest, members[i].phaseIn(d.version))
	}
	// Check whether an emergency rotation (--now) is in progress.
	d.now = d.version.Now && lowest < checked
	// If the member list has changed since the new keys were sent, a removed member may know them.
	// An emergency rotation must then start over with fresh keys.
	exposed := d.now && d.version.Recipients != recipients(members)
	switch none := d.version == (version{}); {
	case r.Start && (none || lowest == checked || exposed || r.Now && !d.now):
		return decision{step: kv.KeysDistributed, version: d.version, create: true, now: r.Now || d.now, targets: members, to: accepted}, nil
	case none:
		return d, errNoRotation
	case exposed:
		return d, errExposed
	}
	d.to = min(lowest+1, checked)
	d.targets = slices.DeleteFunc(slices.Clone(members), func(p participant) bool { return p.phaseIn(d.version) >= d.to })
	if lowest == secretRetired && highest == secretRetired && !r.Finish && !d.version.Now {
		d.step = kv.KeysInTransition
		return d, nil
	}
	// Revoke the old join tokens before the old CA is retired. An emergency key rotation refuses
	// new members only until then, so a stolen token could be used afterwards.
	if lowest == secretRetired || lowest == authorityRetired {
		d.revoke = obsoleteTokens(d.version, members, tokens)
		if len(d.revoke) > 0 {
			d.step = kv.KeysTokensRevoked
			return d, nil
		}
	}
	d.step = [...]kv.KeyRotationStep{
		accepted: kv.KeysDistributed, used: kv.KeysUsed, secretRetired: kv.KeysSecretRetired,
		authorityRetired: kv.KeysAuthorityRetired, checked: kv.KeysChecked,
	}[d.to]
	return d, nil
}

// obsoleteTokens returns the access tokens that a key rotation must revoke. These are all join
// tokens, and the machines' old root tokens. Each member keeps only its current root token.
func obsoleteTokens(v version, members []participant, tokens []kv.AccessToken) []kv.AccessToken {
	current := map[string]bool{}
	for _, p := range members {
		if p.report.Version == v || p.report.Token != "" {
			current[p.report.Token] = true
		} else if own := tokensOf(p.Name, tokens); len(own) > 0 {
			// This member has joined after the key rotation and names no token, so keep the newest.
			current[slices.MaxFunc(own, func(a, b kv.AccessToken) int { return cmp.Compare(a.Created, b.Created) }).ID.String()] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(tokens), func(t kv.AccessToken) bool {
		return current[t.ID.String()] || t.MachineName() == "" && !t.OfFirstMachine() && !t.IsJoinToken()
	})
}

func tokensOf(machine string, tokens []kv.AccessToken) []kv.AccessToken {
	return slices.DeleteFunc(slices.Clone(tokens), func(t kv.AccessToken) bool { return machine == "" || t.MachineName() != machine })
}

// strangers returns the names of the members whose machine has no root token. They are suspect
// because removing a member revokes its token: they may have been removed, and then have rejoined
// with the cluster secret.
func strangers(members []participant, tokens []kv.AccessToken) (names []string) {
	seen := map[string]int{}
	for _, p := range members {
		seen[p.Name]++
		if seen[p.Name] > len(tokensOf(p.Name, tokens)) {
			names = append(names, label(&p.Member))
		}
	}
	if len(names) == 1 && slices.ContainsFunc(tokens, func(t kv.AccessToken) bool { return t.OfFirstMachine() }) {
		return nil
	}
	return names
}
