// Package requestid defines the request IDs that are used for a single request and its retries, such as an HTTP request with an
// idempotency key.
package requestid

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/concord-kv/concord/kv"
)

// ErrReused means that the ID of a request was already used for a request with different operations.
var ErrReused = &kv.Error{Code: kv.InvalidArgument, Message: "a different request has used this request ID; nothing was done"}

const mark = 0x7ffe << 48

// Fingerprint returns a [kv.RequestID.Seq] that contains a hash of the content of a request. A client that sends only one
// request uses it instead of the sequence number 1. From feature level 4, the store rejects a different fingerprint from the
// same client with [ErrReused].
func Fingerprint(content []byte) uint64 {
	sum := sha256.Sum256(content)
	return mark | binary.BigEndian.Uint64(sum[:])>>16
}

// IsFingerprint reports whether seq is a result of [Fingerprint].
func IsFingerprint(seq uint64) bool { return seq>>48<<48 == mark }
