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

// Fingerprint hashes the content of a request, for use as [kv.RequestID.Seq]. It is meant for client IDs that are used for only one
// request.
//
// A retry has the same hash, but a different request with the same client ID does not. At feature level 4 or higher, the store rejects
// the different request with [ErrReused].
func Fingerprint(content []byte) uint64 {
	sum := sha256.Sum256(content)
	return mark | binary.BigEndian.Uint64(sum[:])>>16
}

// IsFingerprint reports whether the sequence number of a request ID is a hash of the request's content; see [Fingerprint].
func IsFingerprint(seq uint64) bool { return seq>>48<<48 == mark }
