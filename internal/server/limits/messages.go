package limits

import (
	"context"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/kv"
)

// keyCallShare limits the gRPC calls that read or write keys to 1/keyCallShare of the clients'
// memory.
const keyCallShare = 2

// fewUnsent is the number of unsent responses that a connection can have while its client reads.
const fewUnsent = 32

// BeginKeyCall admits a unary gRPC call that reads or writes keys. One connection can carry
// thousands of them. Without this limit, they would use up the clients' memory, and the server
// would close the connection with its watches and leases. from may be nil. After a success, the
// caller must call EndKeyCall.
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

// AddUnsentCalls counts n more gRPC calls whose handlers have returned, and whose responses have
// not been sent. n can be negative.
func (c *Account) AddUnsentCalls(n int64) {
	c.unsentCalls.Add(n)
	c.limits.unsentCalls.Add(n)
}

// EndKeyCall ends a call that [Limits.BeginKeyCall] has admitted.
func (l *Limits) EndKeyCall() { l.keyCalls.Add(-1) }

// ReserveMessage waits until there is memory to receive and decode a gRPC request of size bytes.
// The caller returns the reservation to [Limits.Requests]. arriving counts the first part of the
// request, and is nil if the request cannot be refused by itself.
func (l *Limits) ReserveMessage(ctx context.Context, from *Account, size int64, arriving *Source) (*Reservation, error) {
	if err := l.checkSize(size, peakCopies); err != nil {
		return nil, etcdapi.StatusOf(err)
	}
	r, err := l.reserveRequest(ctx, from, RequestCopies*size, arriving)
	if err != nil {
		return nil, etcdapi.StatusOf(err)
	}
	return r, nil
}

// decoderMemory is the size of the window and the tables of a gzip decoder, in bytes.
const decoderMemory = 48 << 10

// ReserveDecompressed waits until there is memory to decompress and decode a request of the gRPC
// call with the context ctx. The sizes are in bytes. release may be called several times.
func (l *Limits) ReserveDecompressed(ctx context.Context, compressed, decompressed int64) (release func(), err error) {
	if err := l.checkSize(decompressed, peakCopies); err != nil {
		return nil, etcdapi.StatusOf(err)
	}
	account := l.open.get(etcdapi.OriginOf(ctx).Conn)
	if account != nil {
		waiting := min(compressed, LargeMessage) // a larger message has a reservation in Requests
		account.AddQueued(waiting)
		defer account.AddQueued(-waiting)
	}
	r, err := l.Decompressed.Reserve(ctx, account, decoderMemory+compressed+RequestCopies*decompressed)
	if err != nil {
		return nil, etcdapi.StatusOf(err)
	}
	return func() { l.Decompressed.Release(r) }, nil
}
