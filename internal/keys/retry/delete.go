package retry

import (
	"context"
	"errors"

	"github.com/concord-kv/concord/kv"
)

// DeleteCurrent executes deletions in such a way that a delayed duplicate request cannot delete a newer value. It first reads the given
// key. It then deletes only if nobody has written that key since the read.
//
// If the caller has no permission to read the key, the deletions are unconditional.
func DeleteCurrent(ctx context.Context, s kv.KV, key []byte, deletions []kv.Op) (kv.TxnResult, error) {
	t := kv.Txn{Success: deletions}
	found, err := s.Range(ctx, kv.Range{Key: key, KeysOnly: true})
	switch {
	case err == nil:
		t.Compare = []kv.Compare{{Key: key, Target: kv.CompareMod, Relation: kv.Less, Number: int64(found.Revision + 1)}}
	case !errors.Is(err, kv.ErrPermissionDenied):
		return kv.TxnResult{}, err
	}
	return s.Txn(ctx, t)
}
