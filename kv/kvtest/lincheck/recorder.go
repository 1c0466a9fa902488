package lincheck

import (
	"context"
	"errors"

	"github.com/concord-kv/concord/kv"
)

// Recorder calls a store as one client, and records the calls in a history. It is not
// safe for concurrent use.
type Recorder struct {
	store   kv.KV
	history *History
	client  int
	level   kv.ReadLevel
}

// Recorder returns a recorder for a client. The recorder reads at the given read level, which must
// be linearizable. h must come from [NewHistory].
func (h *History) Recorder(s kv.KV, client int, level kv.ReadLevel) *Recorder {
	return &Recorder{store: s, history: h, client: client, level: level}
}

// Get reads a key.
func (r *Recorder) Get(ctx context.Context, key string) (kv.KeyValue, error) {
	o := r.begin(Get, key)
	res, err := r.store.Range(ctx, kv.Range{Key: []byte(key), Level: r.level})
	if err != nil {
		return kv.KeyValue{}, err // a failed read contains no information
	}
	o.Answer.Revision = res.Revision
	if len(res.KVs) == 0 {
		r.end(o, nil)
		return kv.KeyValue{}, kv.ErrKeyNotFound
	}
	k := res.KVs[0]
	o.Answer.Done, o.Answer.Value, o.Answer.Mod = true, string(k.Value), k.ModRevision
	r.end(o, nil)
	return k, nil
}

// Put writes a key.
func (r *Recorder) Put(ctx context.Context, key, value string) (kv.Revision, error) {
	o := r.begin(Put, key)
	o.Value = value
	res, err := kv.Put(ctx, r.store, key, value)
	o.Answer.Revision = res.Revision
	r.end(o, err)
	return res.Revision, err
}

// Delete deletes a key and reports whether it existed.
func (r *Recorder) Delete(ctx context.Context, key string) (bool, error) {
	o := r.begin(Delete, key)
	res, err := kv.Delete(ctx, r.store, key)
	o.Answer.Revision, o.Answer.Done = res.Revision, res.Deleted == 1
	r.end(o, err)
	return res.Deleted == 1, err
}

// Swap writes a key if it has the expected modification revision, and reports whether it did. The
// revision 0 means that the key must not exist.
func (r *Recorder) Swap(ctx context.Context, key, value string, expect kv.Revision) (bool, error) {
	o := r.begin(Swap, key)
	o.Value, o.Expect = value, expect
	res, err := r.store.Txn(ctx, kv.Txn{
		Compare: []kv.Compare{{Key: []byte(key), Target: kv.CompareMod, Number: int64(expect)}},
		Success: []kv.Op{{Kind: kv.OpPut, Key: []byte(key), Value: []byte(value)}},
	})
	o.Answer.Revision, o.Answer.Done = res.Revision, res.Succeeded
	r.end(o, err)
	return res.Succeeded, err
}

func (r *Recorder) begin(kind Kind, key string) Operation {
	return Operation{Client: r.client, Kind: kind, Key: key, Call: r.history.clock()}
}

// end adds a finished operation to the history, unless the error proves that it was not executed.
func (r *Recorder) end(o Operation, err error) {
	o.Return = r.history.clock()
	o.Unknown = err != nil
	if err == nil || MayHaveHappened(err) {
		r.history.Add(o)
	}
}

// MayHaveHappened reports whether a write that returned err may have been executed, as
// [kv.Store] documents. This includes all errors with the code [kv.Internal].
func MayHaveHappened(err error) bool {
	return errors.Is(err, kv.ErrUnavailable) || kv.CodeOf(err) == kv.Internal ||
		errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}
