package retry

import (
	"context"
	"errors"

	"github.com/concord-kv/concord/kv"
)

// DeleteCurrent executes deletions for a caller that does not know who has written key. If the outcome is unknown, a late
// copy of the transaction leaves a key that is written after the call.
//
// The condition for this needs the permission to read key. Without it, the deletions have no condition.
func DeleteCurrent(ctx context.Context, s kv.KV, key []byte, deletions []kv.Op) (kv.TxnResult, error) {
	for {
		found, err := s.Range(ctx, kv.Range{Key: key, KeysOnly: true})
		if errors.Is(err, kv.ErrPermissionDenied) {
			return s.Txn(ctx, kv.Txn{Success: deletions})
		}
		if err != nil {
			return kv.TxnResult{}, err
		}
		unchanged := kv.Compare{Key: key, Target: kv.CompareMod, Relation: kv.Less, Number: int64(found.Revision + 1)}
		res, err := s.Txn(ctx, kv.Txn{Compare: []kv.Compare{unchanged}, Success: deletions})
		if err != nil || res.Succeeded {
			return res, err
		}
	}
}
