package limits

import (
	"context"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/internal/api/etcdapi/kvstream"
)

// requestCopies estimates the memory of a small request: the request needs this many times its
// encoded size.
const requestCopies = 4

// CallMemory returns the memory account of the client connection that carries a KVStream.Combined
// stream. The calls on that stream reserve their memory in this account. ctx is the stream's
// context.
func (l *Limits) CallMemory(ctx context.Context) kvstream.Memory {
	return callMemory{l.open.get(etcdapi.OriginOf(ctx).Conn)}
}

// callMemory reserves memory for calls, and counts it toward the memory use of their connection. If
// the connection has been closed, account is nil and nothing is reserved.
type callMemory struct{ account *Account }

func (m callMemory) ReserveCall(requestBytes int) int64 {
	if m.account == nil {
		return 0
	}
	bytes := int64(CallMemory + requestCopies*requestBytes)
	if !m.account.fits(bytes) {
		return 0 // the call waits for an earlier one of its stream
	}
	m.account.addTransient(bytes)
	return bytes
}

func (m callMemory) Add(bytes int64) {
	if m.account != nil {
		m.account.addTransient(bytes)
	}
}
