package member

import (
	"context"

	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/internal/member/rules"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// checkRules checks the transaction t against the schemas and quotas. The caller must include the
// result in the Raft proposal for t. size is the size of t in bytes.
//
// checkRules can block, because it limits the write rate of each prefix that has a quota.
func (n *Node) checkRules(ctx context.Context, t *kv.Txn, size int64) (rules.Check, error) {
	check := n.rules.Check(ctx, t)
	prefix := n.machine.QuotaOf(t)
	if prefix == "" {
		return check, nil
	}
	if writepath.IsCluster(ctx) {
		check.Allowance = machine.AnySize
		return check, nil
	}
	work := queuekey.Classify(t)
	if _, isJob := n.jobMemory(work, size); isJob {
		check.Allowance = machine.WorksOnJob
		if work.StoresReason {
			check.Allowance = machine.StoresReason
		}
	}
	if n.authorizeTxn(ctx, t) != nil {
		// The caller lacks a permission, so the state machine will reject t. Skip the rate limit,
		// because such a caller could otherwise use up the write rate of the prefix and delay
		// permitted writers.
		return check, nil
	}
	machine.EachWrite(t, func(op *kv.Op) {
		if op.IgnoreValue { // the new version is a copy
			old, _ := n.machine.Get(op.Key)
			size += int64(len(old.Value))
		}
	})
	return check, n.memory.Pace(ctx, prefix, size, func() bool { return shrinks(n.machine, t) })
}

// shrinks reports whether the values that the transaction t writes are, in total, smaller than the
// values that they replace.
func shrinks(m *machine.Machine, t *kv.Txn) bool {
	growth := 0
	machine.EachWrite(t, func(op *kv.Op) {
		if old, _ := m.Get(op.Key); !op.IgnoreValue {
			growth += len(op.Value) - len(old.Value)
		}
	})
	return growth < 0
}
