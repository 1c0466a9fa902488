package limits

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/kv"
)

// CallKind says how the rule for the memory of clients treats a gRPC call with one request.
type CallKind int

const (
	// OtherCall runs at once, or is refused.
	OtherCall CallKind = iota
	// KeyCall reads or writes keys. It can wait behind the other key calls of its connection,
	// because none of them waits for a later call.
	KeyCall
	// ReadCall is a key call whose result can have any size.
	ReadCall
	// LoginCall waits like a stream, because etcd's clients log in before each stream.
	LoginCall
	// WaitingCall waits for another client; see [WaitsForOthers].
	WaitingCall
)

// KindOf returns the kind of a gRPC method.
func KindOf(service, method string) CallKind {
	switch {
	case "/"+service+"/"+method == pb.KV_Range_FullMethodName:
		return ReadCall
	case service == pb.KV_ServiceDesc.ServiceName:
		return KeyCall
	case "/"+service+"/"+method == pb.Auth_Authenticate_FullMethodName:
		return LoginCall
	case WaitsForOthers(service, method):
		return WaitingCall
	}
	return OtherCall
}

// IsKeyCall reports whether a call of this kind waits for its turn on its connection.
func (k CallKind) IsKeyCall() bool { return k == KeyCall || k == ReadCall }

// CheckKeyCall returns the status of a new key call that [Account.AdmitCall] would refuse at any
// size, or nil. It counts nothing. This refusal is much cheaper, which leaves the CPU to the
// admitted calls if a client repeats its calls without a pause.
func (c *Account) CheckKeyCall(ctx context.Context) error {
	if c.mayExceedShare(false) {
		return nil
	}
	isRefused := !c.fits(CallMemory) || c.keyCalls.Refuses(ctx)
	if !isRefused {
		return nil
	}
	if owner := c.owner.Load(); owner != nil {
		owner.rejected.Add(1)
	}
	c.limits.limitReached("waiting", c.table.budget.Load())
	return etcdapi.StatusOf(kv.ErrOverloaded)
}

// AdmitCall counts a gRPC call whose request of size bytes has arrived, and is not decoded yet. ops
// is the argument of [Limits.ReserveOps], or 0. AdmitCall returns when the call may run. Its error
// is a gRPC status, and means that nothing was done.
func (c *Account) AdmitCall(ctx context.Context, kind CallKind, size int64, ops int) (release func(), err error) {
	// A running call also needs the decoded request, and a stack that reaches into the member.
	running := size + CallMemory
	turn := running + c.laterMemory(kind, ops)
	isSmall := size <= smallRequest && c.mayExceedShare(kind == WaitingCall)
	if !isSmall && kind != LoginCall && !c.fits(size+running) {
		c.limits.limitReached("waiting", c.table.budget.Load())
		return nil, etcdapi.StatusOf(kv.ErrOverloaded)
	}
	c.addTransient(size)
	if kind == LoginCall && !isSmall {
		err = c.limits.awaitShare(ctx, c, running, kv.ErrOverloaded)
	}
	// The connection has counted this memory since the headers. It becomes transient only here, or
	// delayed logins would prolong the overload whose end they wait for.
	c.table.transient.Add(CallMemory)
	if kind.IsKeyCall() {
		err = c.awaitTurn(ctx, turn)
	}
	if err != nil {
		c.table.transient.Add(-CallMemory)
		c.addTransient(-size)
		return nil, etcdapi.StatusOf(err)
	}
	c.addTransient(running)
	return func() {
		c.table.transient.Add(-CallMemory)
		c.addTransient(-size - running)
		if kind.IsKeyCall() {
			c.keyCalls.Leave(turn)
			c.countKeyCall(-1)
		}
	}, nil
}

// assumedResult stands for the size of a result, which a read learns only in the member.
const assumedResult = 128 << 10

// laterMemory returns what a call's turn covers although another pool counts it: the elements of a
// transaction, and the result of a read while earlier ones of a busy connection wait for that pool.
// Otherwise many calls would wait in both queues, and start when their clients have given up.
func (c *Account) laterMemory(kind CallKind, ops int) int64 {
	isBusy := c.keyCallCount.Load() >= fewCalls
	if kind == ReadCall && isBusy && c.limits.Results.delays(c) {
		return assumedResult
	}
	return opsMemory(ops)
}

// awaitTurn waits until a key call may use the memory for running. The connections with key calls
// divide an amount of the size of the spare memory, and each can always run one call. More running
// calls would finish no sooner, but would leave a burst no room to wait.
func (c *Account) awaitTurn(ctx context.Context, running int64) error {
	c.countKeyCall(1)
	if budget := c.table.budget.Load(); budget > 0 {
		c.keyCalls.Resize(budget / spareShare / max(c.table.working.Load(), 1))
	}
	err := c.keyCalls.Enter(ctx, running)
	if err == nil {
		return nil
	}
	c.countKeyCall(-1)
	if errors.Is(ctx.Err(), context.Canceled) {
		return ctx.Err()
	}
	c.limits.limitReached("waiting", c.table.budget.Load())
	return kv.ErrOverloaded
}

// countKeyCall counts the start (1) or the end (-1) of a key call.
func (c *Account) countKeyCall(change int64) {
	now := c.keyCallCount.Add(change)
	isFirstOrLast := now == 0 || now == change
	if isFirstOrLast {
		c.table.working.Add(change)
	}
}
