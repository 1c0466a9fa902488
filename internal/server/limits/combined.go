package limits

import (
	"context"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/internal/api/etcdapi/kvstream"
)

// requestCopies is the factor between the memory of a small request and its encoded size.
const requestCopies = 4

// CallMemory returns the memory for the combined calls of the stream with the context ctx.
func (l *Limits) CallMemory(ctx context.Context) kvstream.Memory {
	return callMemory{l.open.get(etcdapi.OriginOf(ctx).Conn)}
}

// callMemory counts nothing if its account is nil, which means that the connection has been closed.
type callMemory struct{ account *Account }

func (m callMemory) ReserveCall(requestBytes int) int64 {
	if m.account == nil {
		return 0
	}
	// Refuse the call as soon as memory is scarce. Other clients need the rest of the budget, and the server would otherwise
	// close connections to make room for them.
	t, bytes := m.account.table, int64(CallMemory+requestCopies*requestBytes)
	if isScarce(t.used.Load()+bytes, t.budget.Load()) {
		return 0
	}
	m.account.AddQueued(bytes)
	return bytes
}

func (m callMemory) Add(bytes int64) {
	if m.account != nil {
		m.account.AddQueued(bytes)
	}
}
