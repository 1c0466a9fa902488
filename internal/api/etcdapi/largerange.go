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

// read reads a range of keys. If the result is large, read first waits for a turn. The error is a
// gRPC status. The caller must call endTurn.
func (r *rangeReply) read(ctx context.Context, store waitingStore, q kv.Range) (kv.RangeResult, error) {
	q.Reserve = r.reserve
	read := func() (kv.RangeResult, error) { return store.Range(ctx, q) }
	res, err := gate.Read(&r.memory, read)
	if !errors.Is(err, errNoTurn) {
		return res, toStatus(err)
	}
	switch err := r.turns.Enter(ctx, 1); {
	case errors.Is(err, workqueue.ErrFull):
		return res, toStatus(kv.ErrOverloaded)
	case err != nil:
		return res, toStatus(err)
	}
	r.turn = turnHeld
	res, err = gate.Read(&r.memory, read)
	return res, toStatus(err)
}

// turnState says whether a read has had its turn. Each read gets at most one.
type turnState int

const (
	noTurnYet turnState = iota
	turnHeld
	turnEnded
)

func (r *rangeReply) reserve(bytes int64) error {
	if bytes >= largeResult && r.turn == noTurnYet {
		if !r.turns.TryEnter(1) {
			return errNoTurn
		}
		r.turn = turnHeld
	}
	err := r.memory.Reserve(bytes)
	if err != nil {
		// The read may now wait for memory that a slow client holds. The server closes that client's
		// connection only for the reads that it sees waiting for memory, and not for a turn.
		r.endTurn()
	}
	return err
}

func (r *rangeReply) endTurn() {
	if r.turn == turnHeld {
		r.turns.Leave(1)
		r.turn = turnEnded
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
