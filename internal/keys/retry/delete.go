package retry

import (
	"context"
	"errors"

	"github.com/concord-kv/concord/kv"
)

// DeleteCurrent executes deletions on the condition that key has not been written since the call began. A delayed duplicate of the
// transaction therefore cannot delete a newer value. DeleteCurrent is for a caller that does not know who has written key.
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
