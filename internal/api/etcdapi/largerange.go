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
// A large read first takes its memory, and then its turn. It never waits for memory with a turn, or
// a slow client could keep all turns, unnoticed by the guard that frees this memory.
func (r *rangeReply) read(ctx context.Context, store waitingStore, q kv.Range) (kv.RangeResult, error) {
	q.Reserve = r.reserve
	res, err := gate.Read(&r.memory, func() (kv.RangeResult, error) {
		res, err := store.Range(ctx, q)
		if errors.Is(err, errNoTurn) {
			if err = r.awaitTurn(ctx); err == nil {
				res, err = store.Range(ctx, q)
			}
		}
		if err != nil {
			r.endTurn()
		}
		return res, err
	})
	return res, toStatus(err)
}

func (r *rangeReply) reserve(bytes int64) error {
	if err := r.memory.Reserve(bytes); err != nil {
		return err
	}
	if bytes >= largeResult && !r.hasTurn {
		if r.hasTurn = r.turns.TryEnter(1); !r.hasTurn {
			return errNoTurn
		}
	}
	return nil
}

func (r *rangeReply) awaitTurn(ctx context.Context) error {
	err := r.turns.Enter(ctx, 1)
	if errors.Is(err, workqueue.ErrFull) {
		return kv.ErrOverloaded
	}
	r.hasTurn = err == nil
	return err
}

func (r *rangeReply) endTurn() {
	if r.hasTurn {
		r.turns.Leave(1)
		r.hasTurn = false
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
