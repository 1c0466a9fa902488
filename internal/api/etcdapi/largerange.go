package etcdapi

import (
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/sys/workqueue"
	"github.com/concord-kv/concord/kv"
)

// A read with at least largeResult bytes needs a turn in API.largeReads. If it also has at least
// manyKeys keys, it keeps the turn while its response is encoded.
const largeResult, manyKeys = 4 << 20, 1024

var errNoTurn = errors.New("too many large results are being built")

// read reads a range of keys. The error is a gRPC status. The caller must call endTurn.
//
// A large read takes its turn before its memory, and keeps it while it waits for that memory.
// Otherwise a burst would fill the pool with unused reservations, and a read of a growing range
// would alternate between both waits.
func (r *rangeReply) read(ctx context.Context, store waitingStore, q kv.Range) (kv.RangeResult, error) {
	q.Reserve = r.reserve
	read := func() (kv.RangeResult, error) { return store.Range(ctx, q) }
	res, err := gate.Read(&r.memory, read)
	if errors.Is(err, errNoTurn) {
		if err = r.awaitTurn(ctx); err == nil {
			res, err = gate.Read(&r.memory, read)
		}
	}
	return res, toStatus(err)
}

func (r *rangeReply) reserve(bytes int64) error {
	if bytes >= largeResult && !r.hasTurn {
		if !r.turns.TryEnter(1) {
			return errNoTurn
		}
		r.hasTurn = true
	}
	return r.memory.Reserve(bytes)
}

func (r *rangeReply) awaitTurn(ctx context.Context) error {
	isMemoryShort, end := r.memory.Announce()
	defer end()
	enter := r.turns.Enter
	if isMemoryShort {
		// The reads with a turn may be waiting for a slow client. The length of the queue then
		// predicts nothing, because this wait makes the guard close that client's connection.
		enter = r.turns.Wait
	}
	err := enter(ctx, 1)
	if errors.Is(err, workqueue.ErrFull) {
		return kv.ErrOverloaded
	}
	r.hasTurn = err == nil
	return err
}

func (r *rangeReply) endTurn() {
	if r.hasTurn {
		r.turns.Leave(1)
	}
}

// encodeKVs encodes key-value pairs as the protobuf field RangeResponse.kvs. Pass true to include
// Concord's extension fields. To free memory early, it zeroes the elements of the input slice.
func encodeKVs(kvs []kv.KeyValue, wanted bool) []byte {
	const field, usualOverhead = 2, 32
	size := 0
	for i := range kvs {
		size += len(kvs[i].Key) + len(kvs[i].Value) + usualOverhead
	}
	all, pair := make([]byte, 0, size), new(mvccpb.KeyValue)
	var one []byte
	for i := range kvs {
		pair.Reset()
		// Encoding cannot fail, because the fields are bytes and numbers.
		one, _ = proto.MarshalOptions{}.MarshalAppend(one[:0], fromKV(pair, &kvs[i], wanted))
		all, kvs[i] = protowire.AppendBytes(protowire.AppendTag(all, field, protowire.BytesType), one), kv.KeyValue{}
	}
	return all
}
