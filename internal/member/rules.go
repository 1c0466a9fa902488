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

// checkRules returns the verdict with which n proposes t. size is the size of t in bytes. It delays a prefix with a
// quota whose writes are too fast.
func (n *Node) checkRules(ctx context.Context, t *kv.Txn, size int64) (rules.Check, error) {
	check, prefix := n.rules.Check(ctx, t), n.machine.QuotaOf(t)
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
	if n.authorizeTxn(ctx, t) != nil { // other teams must not use up the pace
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

// storesReason reports whether op stores a text that a worker omits in a full quota: the reason of a failure, or the name of
// the worker in its claim. A large claim would leave its room to a reason, and the reasons would use up the room for claims.
func storesReason(op kv.Op) bool {
	inClaim := len(op.Value) > 0 && bytes.HasSuffix(op.Key[:bytes.LastIndexByte(op.Key, '/')+1], []byte(queuekey.Claims))
	withTTL := len(op.Value) > 0 && op.TTL > 0
	return op.Kind == kv.OpPut && (inClaim || withTTL || bytes.HasSuffix(op.Key, []byte(queuekey.Reason)))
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
