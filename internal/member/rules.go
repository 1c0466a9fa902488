package member

import (
	"bytes"
	"context"
	"slices"

	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/internal/member/rules"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// checkRules checks t against the schemas and quotas, and returns the verdict that is proposed with t. size is the size of t
// in bytes. checkRules delays t if the writes to its prefix with a quota are too fast.
func (n *Node) checkRules(ctx context.Context, t *kv.Txn, size int64) (rules.Check, error) {
	check := n.rules.Check(ctx, t)
	prefix := n.machine.QuotaOf(t)
	if prefix == "" {
		return check, nil
	}
	if a := kv.AuthorOf(ctx); a != nil && a.Interface == kv.InterfaceCluster {
		check.Allowance = machine.AnySize
		return check, nil
	}
	if _, isJob := n.jobMemory(t, size); isJob {
		check.Allowance = machine.WorksOnJob
		if slices.ContainsFunc(t.Success, storesReason) {
			check.Allowance = machine.StoresReason
		}
	}
	if n.authorizeTxn(ctx, t) != nil {
		// The state machine will reject t. A caller without permission must not delay the writes of the prefix's owner.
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

// storesReason reports whether op stores a text that a worker omits when the quota is full: the reason of a failure, or the
// name of the worker in its claim. The name counts too, because the space of a claim becomes space for a reason when the job
// ends. Reasons could otherwise fill the reserve that workers need to empty the queue.
func storesReason(op kv.Op) bool {
	inClaim := len(op.Value) > 0 && bytes.HasSuffix(op.Key[:bytes.LastIndexByte(op.Key, '/')+1], []byte(queuekey.Claims))
	withTTL := len(op.Value) > 0 && op.TTL > 0
	hasText := inClaim || withTTL || bytes.HasSuffix(op.Key, []byte(queuekey.Reason))
	return op.Kind == kv.OpPut && hasText
}

// shrinks reports whether t writes fewer bytes than its keys have now.
func shrinks(m *machine.Machine, t *kv.Txn) bool {
	growth := 0
	machine.EachWrite(t, func(op *kv.Op) {
		if old, _ := m.Get(op.Key); !op.IgnoreValue {
			growth += len(op.Value) - len(old.Value)
		}
	})
	return growth < 0
}
