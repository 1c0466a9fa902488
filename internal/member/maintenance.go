package member

import (
	"context"

	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/kv"
)

// registerTxn replicates a transaction that registers service instances. If one of them is
// disabled, the same transaction marks it as down. This cannot be left to the client: etcd clients
// do not know that the instance is disabled.
func (n *Node) registerTxn(ctx context.Context, c *events.Call, t *kv.Txn, size int64) (kv.TxnResult, error) {
	if err := n.path.Barrier(ctx, kv.Strong); err != nil {
		return kv.TxnResult{}, err
	}
	view := n.machine.View()
	get := func(key []byte) ([]byte, bool) {
		res, err := view.Range(&kv.Range{Key: key})
		if err != nil || len(res.KVs) == 0 {
			return nil, false
		}
		return res.KVs[0].Value, true
	}
	extended := *t
	extended.Success = servicekey.KeepDisabled(t.Success, get)
	extended.Failure = servicekey.KeepDisabled(t.Failure, get)
	view.Close()
	if _, err := n.cfg.Limits.CheckTxn(&extended); err != nil {
		// The extended transaction exceeds the limits, so fall back to the original, which does not
		// mark disabled service instances as down. The leader will mark them a moment later.
		extended = *t
	}
	res, err := n.writeTxn(ctx, c, &extended, size)
	requested := len(t.Failure)
	if res.Succeeded {
		requested = len(t.Success)
	}
	res.Ops = res.Ops[:min(requested, len(res.Ops))]
	return res, err
}
