package limits

import (
	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/kv"
)

// One connection can carry thousands of unary gRPC calls that read or write keys. Without a limit
// of their own, they would use up the clients' memory, and the server would close the connection
// with its watches and leases.
const (
	// keyCallShare limits these calls to 1/keyCallShare of the clients' memory, and the requests of
	// writes to as much again. A call that waits deep in the member has a larger stack, and needs
	// twice its [CallMemory]. With more calls, the garbage collector would run all the time.
	keyCallShare = 4
	// fewUnsent is how many unsent responses a connection can have while its client reads.
	fewUnsent = 32
)

// BeginKeyCall admits a unary gRPC call that reads or writes keys. from may be nil. After a
// success, the caller must call EndKeyCall.
func (l *Limits) BeginKeyCall(from *Account) error {
	most := l.open.budget.Load() / keyCallShare / CallMemory
	// A call needs memory until its response is sent. Such calls delay only the connections that
	// have them, because a client can leave its responses unread.
	hasManyUnsent := from != nil && from.unsentCalls.Load() > fewUnsent
	waitsForClient := hasManyUnsent && most > 0 && l.keyCalls.Load()+l.unsentCalls.Load() >= most
	if !waitsForClient && acquire(&l.keyCalls, most) {
		return nil
	}
	l.limitReached("waiting", most)
	return etcdapi.StatusOf(kv.ErrOverloaded)
}

// EndKeyCall ends a call that [Limits.BeginKeyCall] has admitted.
func (l *Limits) EndKeyCall() { l.keyCalls.Add(-1) }

// AddUnsentCalls counts n more gRPC calls whose handlers have returned, and whose responses have
// not been sent. n can be negative.
func (c *Account) AddUnsentCalls(n int64) {
	c.unsentCalls.Add(n)
	c.limits.unsentCalls.Add(n)
}

// CountWrite counts a unary gRPC put or transaction of size bytes before it is decoded. ops is the
// argument of [Limits.ReserveOps], or 0. It refuses the request if the others fill the limit.
func (l *Limits) CountWrite(size int64, ops int) (release func(), err error) {
	// The gate counts a medium request, but not while it waits for the memory of its operations.
	isCountedByGate := size > gate.SmallRequest+smallRequest && ops <= fewOps
	if size <= smallRequest || isCountedByGate || size > LargeMessage {
		return func() {}, nil
	}
	bytes, most := RequestCopies*(size-smallRequest), l.open.budget.Load()/keyCallShare
	others := l.writeMemory.Add(bytes) - bytes
	if most > 0 && others >= most {
		l.writeMemory.Add(-bytes)
		l.limitReached("waiting", most)
		return nil, etcdapi.StatusOf(kv.ErrOverloaded)
	}
	return func() { l.writeMemory.Add(-bytes) }, nil
}
