// Package requestid defines one-off request IDs. Each identifies one request and its retries, for
// example an HTTP request with an idempotency key.
package requestid

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/concord-kv/concord/kv"
)

// ErrReused means that the ID of a request was already used for a request with different
// operations.
var ErrReused = &kv.Error{Code: kv.InvalidArgument, Message: "a different request has used this request ID; nothing was done"}

const mark = 0x7ffe << 48

// Fingerprint hashes a request, so that the store can tell a retry from a different request with
// the same ID. The different request fails with [ErrReused].
//
// Use the hash as [kv.RequestID.Seq] if each request has its own client ID.
func Fingerprint(content []byte) uint64 {
	sum := sha256.Sum256(content)
	return mark | binary.BigEndian.Uint64(sum[:])>>16
}

// IsFingerprint reports whether the sequence number of a request ID is a hash of the request's
// content; see [Fingerprint].
func IsFingerprint(seq uint64) bool { return seq>>48<<48 == mark }
