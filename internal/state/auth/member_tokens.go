package auth

import (
	"slices"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// memberTokens maps the name of each current member to the root token that its machine holds.
type memberTokens map[string]memberToken

type memberToken struct {
	token *accessToken
	// contested is true if older tokens have the same machine name. The state does not show
	// whether the machine with the newest token has completed its join.
	contested bool
}

// tokensOfMembers finds the tokens of the members with these names. A name alone proves nothing,
// because a new machine can take the name of a lost one. A machine holds only the newest token
// that the cluster has issued for its name, in a join or in a key rotation.
func (t *Tables) tokensOfMembers(names []string) memberTokens {
	held := memberTokens{}
	for _, a := range t.accessTokens.list {
		token := a.export()
		machine := token.MachineName()
		issuedByCluster := machine != "" && a.creator == "" // up to 0.5.0, callers could set the machine
		if !issuedByCluster || !slices.Contains(names, machine) {
			continue
		}
		newest, contested := held[machine]
		if !contested || a.created > newest.token.created {
			newest.token = a
		}
		newest.contested = contested
		held[machine] = newest
	}
	return held
}

// joinedWith reports whether the current member with this name has joined with invitation, which is
// an entry of a [lineage]. A token from a key rotation records no invitation, and matches each.
func (m memberTokens) joinedWith(name, invitation string) bool {
	token := m[name].token
	if token == nil || !strings.HasPrefix(invitation, tokenPrefix+kv.JoinTokenPrefix) {
		return false
	}
	return len(token.lineage) == 0 || token.lineage[len(token.lineage)-1] == invitation
}
