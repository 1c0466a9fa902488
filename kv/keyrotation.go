package kv

import (
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/diagnosis/kinds"
)

// KeyRotation requests the next step of a key rotation. A rotation replaces the cluster secret, the
// certificate authority, and the root token of each machine.
type KeyRotation struct {
	// Start begins a new key rotation, unless one is already in progress.
	Start bool
	// Now rotates the keys without a transition period. Clients then get no time to start trusting
	// the new certificate authority.
	//
	// Setting both Start and Now abandons a normal rotation in progress, discards its new secrets,
	// and starts over.
	Now bool
	// Finish ends the transition period.
	Finish bool
	// Skip contains the names or IDs of members to which the new secrets and certificates are not
	// sent.
	Skip []string
}

// KeyRotationStep is what a [KeyRotation] has done.
type KeyRotationStep string

// The steps of a replacement, in their order.
const (
	// KeysAwaited means that nothing was done, because members are absent or have not completed the
	// previous step of the key rotation.
	KeysAwaited KeyRotationStep = "wait"
	// KeysDistributed means that the members accept the new cryptographic keys in addition to the
	// old ones.
	KeysDistributed KeyRotationStep = "distribute"
	// KeysUsed means that the members use the new cluster secret, and that their machines have new
	// root tokens.
	KeysUsed KeyRotationStep = "use"
	// KeysSecretRetired means that the members reject the old cluster secret.
	KeysSecretRetired KeyRotationStep = "retire_secret"
	// KeysInTransition means that the request did nothing, because the key rotation is in its
	// transition period. A request with [KeyRotation.Finish] ends this period.
	KeysInTransition KeyRotationStep = "transition"
	// KeysTokensRevoked means that the old root tokens of the machines and all join tokens are
	// revoked.
	KeysTokensRevoked KeyRotationStep = "revoke_tokens"
	// KeysAuthorityRetired means that the members sign their certificates with the new certificate
	// authority.
	KeysAuthorityRetired KeyRotationStep = "retire_authority"
	// KeysChecked means that the key rotation is complete, and that no member accepts an old
	// cryptographic key.
	KeysChecked KeyRotationStep = "check"
)

// KeyRotationResult is the result of a [KeyRotation].
type KeyRotationResult struct {
	Step KeyRotationStep
	// Members contains the names of the members that this step of the key rotation concerns.
	Members []string
	// Reasons contains one sentence for each member for which the key rotation is waiting.
	Reasons []string
	// Revoked contains the names of the revoked tokens.
	Revoked []string
	// Authorities contains the certificates that clients must trust, as PEM. Dir is the directory
	// with the current cryptographic keys. Both describe the member that has answered the request.
	Authorities, Dir string
}

// KeyReport describes the cryptographic keys that a member uses. It contains only IDs, which do not
// reveal the keys.
type KeyReport struct {
	// Secrets and Authorities contain the IDs of the accepted cluster secrets and of the
	// certificate authorities. The first of each is in use.
	Secrets, Authorities []string
	// Pending is true while a [KeyRotation] is incomplete on the member. Transition is true while
	// the rotation gives clients time to trust the new certificate authority; see
	// [KeysInTransition].
	Pending, Transition bool
	// Problem explains why the member would fail to restart with its current files.
	Problem string
}

func (r *KeyReport) describe() string {
	text := "secret " + strings.Join(r.Secrets, "+")
	if len(r.Authorities) > 0 {
		text += " and authority " + strings.Join(r.Authorities, "+")
	}
	return text
}

const (
	joinAgain    = "create a token on another member, and join with it on the machine of the stopped one"
	joinCommands = "concord cluster invite\nconcord join TOKEN"
)

// keyFindings reports members whose cryptographic keys differ, members that could not restart, and
// an incomplete [KeyRotation].
func (o *Overview) keyFindings() (all findings) {
	var sets []string
	holders := map[string][]string{}
	var pending, transition, twoAuthorities bool
	for i := range o.Members {
		m := &o.Members[i]
		if m.OtherSecret {
			all.add(kinds.OtherSecret, m.Label(),
				"compare their settings cluster and secret-file; if one has missed a replacement of the keys, stop it, "+joinAgain+
					"; if it was set up as a second cluster, save its data and move its directory away before the join",
				"%s and %s have different cluster secrets or cluster names", o.label(o.Asked), m.Label()).Command = joinCommands
		}
		if m.Report == nil || m.Report.KeyIDs == nil {
			continue
		}
		keys := m.Report.KeyIDs
		if keys.Problem != "" {
			all.add(kinds.Keys, m.Label(), "", "%s cannot restart with its key files: %s", m.Label(), keys.Problem).advise(o.keyFileAdvice())
		}
		pending, transition = pending || keys.Pending && !keys.Transition, transition || keys.Transition
		twoAuthorities = twoAuthorities || len(keys.Authorities) > 1
		set := keys.describe()
		if !slices.Contains(sets, set) {
			sets = append(sets, set)
		}
		holders[set] = append(holders[set], m.Label())
	}
	if len(sets) > 1 {
		for i, set := range sets {
			sets[i] = set + " on " + join(holders[set], "and")
		}
		all.add(kinds.Keys, "members", "", "the members differ in their keys: %s", strings.Join(sets, "; ")).Member = ""
	}
	const rotate = "concord cluster rotate-keys"
	switch {
	case pending:
		all.add(kinds.Keys, "", "continue it", "the replacement of the keys is incomplete").Command = rotate
	case transition:
		all.add(kinds.Keys, "", "when all clients trust the new one, finish the replacement",
			"the old certificate authority is still in use").Command = rotate + " --finish"
	case twoAuthorities: // no replacement is in progress, because a restore has interrupted it
		all.add(kinds.Keys, "", "complete it, or start a new one",
			"the members have several certificate authorities, so a replacement of the keys is incomplete").Command = rotate
	}
	return all
}

// keyFileAdvice returns the advice for a running member with unusable key files. After a stop, it
// gets new files only from a cluster that still has a majority, and a member with good files.
func (o *Overview) keyFileAdvice() step {
	survivesStop := o.Tolerance != nil && *o.Tolerance > 0
	hasGoodFiles := func(m MemberOverview) bool {
		return m.Report != nil && m.Report.KeyIDs != nil && m.Report.KeyIDs.Problem == ""
	}
	if !survivesStop || !slices.ContainsFunc(o.Members, hasGoodFiles) {
		return step{text: "do not stop it; create a backup, and restore the files from another member or from your archive"}
	}
	return step{text: "restore the files; or, for one member at a time, stop it, " + joinAgain, command: joinCommands}
}
