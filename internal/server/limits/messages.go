package limits

import (
	"context"

	"github.com/concord-kv/concord/internal/api/etcdapi"
)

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
	l.collectBefore(r.size)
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
	l.collectBefore(r.size)
	return func() { l.Decompressed.Release(r) }, nil
}
