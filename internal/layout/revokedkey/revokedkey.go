// Package revokedkey defines the store keys that record which root tokens were revoked. Without
// these keys, a revoked token would look like a token that never existed.
//
// A member adds the token in --root-token-file only if three records do not name it: these keys,
// the list of the last 1,000 expired tokens, and the files used-token-* in its data directory.
// Running members create a deleted key again, so it is lost only if all of them stop first.
//
// A root token with a TTL and the name join-* gets its key when it is created. One with the name of
// an invitation, such as join-0123abcd-1, gets neither a key nor an entry in the list.
package revokedkey

import (
	"strings"

	"github.com/concord-kv/concord/kv"
)

// Prefix is the start of each key that records the revocation of a root token. The values of these
// keys are empty.
const Prefix = kv.ReservedPrefix + "revoked/"

// Of returns the name of the key that records that the token with this ID was revoked.
func Of(id kv.TokenID) string { return Prefix + id.String() }

// Is reports whether [Of] can return key.
func Is(key string) bool {
	id, hasPrefix := strings.CutPrefix(key, Prefix)
	return hasPrefix && len(id) == len(kv.TokenID{}.String()) && strings.Trim(id, "0123456789abcdef") == ""
}
