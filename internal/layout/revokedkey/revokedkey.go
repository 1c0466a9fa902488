// Package revokedkey defines the keys that record the revocation of a root token without expiry. These keys are needed because the auth
// tables cannot distinguish a revoked token from a token that never existed.
package revokedkey

import "github.com/concord-kv/concord/kv"

// Prefix is the start of each key that records the revocation of a root token. The values of these keys are empty.
const Prefix = kv.ReservedPrefix + "revoked/"

// Of returns the name of the key that records that the token with this ID was revoked.
func Of(id kv.TokenID) string { return Prefix + id.String() }
