package retry

import (
	"context"
	"errors"

	"github.com/concord-kv/concord/kv"
)

// DeleteCurrent executes deletions for a caller that does not know the revision of key. The transaction does not succeed if
// key is written after the call has begun. A late copy of the request therefore cannot delete a later value.
//
// This condition needs the permission to read key. Without it, the deletions have no condition.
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
