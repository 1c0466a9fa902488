package retry

import (
	"context"
	"errors"

	"github.com/concord-kv/concord/kv"
)

// DeleteCurrent reads key, and then executes the deletions only if key has not been written since
// that read. This keeps a delayed duplicate of the request from deleting a newer value.
//
// If the caller has no permission to read key, the deletions are unconditional.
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
