package wire

import (
	"crypto/sha256"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// The headers that control the execution of a write, in the canonical form of net/http.
const (
	RequestIDHeader   = "Concord-Request-Id"
	IdempotencyHeader = "Idempotency-Key"
	FenceHeader       = "Concord-Fence"
)

// RequestIDParam is a query parameter with the same meaning as [RequestIDHeader]. The libraries for
// Python and TypeScript send it, also those of 0.8.0.
const RequestIDParam = "request-id"

// httpClientMark is a prefix of client IDs that is reserved for HTTP requests. The gRPC API rejects
// IDs with this prefix. Otherwise, a gRPC caller could fake a retry of an HTTP user's write, and
// would receive the saved result of that write.
const httpClientMark = "\xffhttp"

// HTTPClientID derives the [kv.RequestID.Client] from a user and the client name that this user has
// chosen. All members and all versions of Concord must compute the same ID.
func HTTPClientID(user, name string) (id [16]byte) {
	sum := sha256.Sum256(fmt.Appendf(nil, "%d:%s%s", len(user), user, name))
	copy(id[copy(id[:], httpClientMark):], sum[:])
	return id
}

// IsHTTPClientID reports whether id can be a result of [HTTPClientID].
func IsHTTPClientID(id [16]byte) bool { return string(id[:len(httpClientMark)]) == httpClientMark }

// Fence returns the value of [FenceHeader] for the key and the fencing token of a lock.
func Fence(key string, token kv.Revision) string {
	return fmt.Sprintf("%d:%s", token, url.PathEscape(key))
}

// ParseFence is the inverse of [Fence].
func ParseFence(text string) (key string, token kv.Revision, ok bool) {
	number, escaped, _ := strings.Cut(text, ":")
	n, badNumber := strconv.ParseUint(number, 10, 63)
	key, badKey := url.PathUnescape(escaped)
	return key, kv.Revision(n), badNumber == nil && badKey == nil && n > 0 && key != ""
}
