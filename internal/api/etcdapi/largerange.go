package etcdapi

import (
	"context"
	"errors"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/kv"
)

// These thresholds decide how a read uses the semaphore API.largeReads:
//   - With at least largeResult bytes, it needs a slot.
//   - If it also has at least manyKeys keys, it keeps the slot while its response is encoded.
const largeResult, manyKeys = 4 << 20, 1024

var errNoTurn = errors.New("too many large results are being built")

// read reads a range of keys. If the result is large, read first waits for a slot of the semaphore
// API.largeReads. The error is a gRPC status. The caller must call endTurn to release the slot.
func (r *rangeReply) read(ctx context.Context, store waitingStore, q kv.Range) (kv.RangeResult, error) {
	for q.Reserve = r.reserve; ; r.hasTurn = true {
		res, err := gate.Read(&r.memory, func() (kv.RangeResult, error) { return store.Range(ctx, q) })
		if !errors.Is(err, errNoTurn) {
			return res, toStatus(err)
		}
		select {
		case r.turns <- struct{}{}:
		case <-ctx.Done():
			return res, toStatus(ctx.Err())
		}
	}
}

func (r *rangeReply) reserve(bytes int64) error {
	if bytes >= largeResult && !r.hasTurn {
		select {
		case r.turns <- struct{}{}:
			r.hasTurn = true
		default:
			return errNoTurn
		}
	}
	return r.memory.Reserve(bytes)
}

func (r *rangeReply) endTurn() {
	if r.hasTurn {
		<-r.turns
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
