// Package revokedkey defines the store keys that record which root tokens were revoked. Without
// these keys, a revoked token would look like a token that never existed.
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
