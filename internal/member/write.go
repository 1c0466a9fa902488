package member

import (
	"context"
	"errors"

	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

func (n *Node) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	c := n.events.Begin(ctx, new(events.Call), observe.OpTxn)
	size, err := n.cfg.Limits.CheckTxn(&t)
	if c != nil { // before the transaction runs, while t is in the CPU cache
		c.SetTxn(&t, size)
		if t.ReadOnly() {
			c.Level = txnLevel(&t).String()
		}
	}
	var res kv.TxnResult
	if err == nil {
		res, err = n.runTxn(ctx, c, &t, size)
		if err != nil {
			n.doctor.SampleTxn(ctx, &t, nil)
			n.events.TxnFailed(ctx, &t, err)
		} else {
			n.doctor.SampleTxn(ctx, &t, &res)
			n.events.TxnDone(ctx, &t, &res)
		}
	}
	if c != nil {
		c.Revision = int64(res.Revision)
		n.events.End(ctx, c, err)
	}
	return res, err
}

func (n *Node) runTxn(ctx context.Context, c *events.Call, t *kv.Txn, size int64) (kv.TxnResult, error) {
	if t.ReadOnly() {
		return n.readTxn(ctx, t)
	}
	if err := n.path.CheckConflict(); err != nil {
		return kv.TxnResult{}, err
	}
	measuresResult := t.Reserve != nil && returnsKeys(t)
	registers := servicekey.Registers(t.Success) || servicekey.Registers(t.Failure)
	// Check the caller's permissions now if keys will be read before the proposal, either to
	// measure the result's size or to register a service instance. Those reads check no
	// permissions, and could reveal forbidden keys.
	if measuresResult || registers {
		if err := n.authorizeEarly(ctx, t); err != nil {
			return kv.TxnResult{}, err
		}
	}
	if err := n.checkSpace(ctx, t, size); err != nil {
		return kv.TxnResult{}, err
	}
	if measuresResult {
		if err := n.reserveResult(t); err != nil {
			return kv.TxnResult{}, err
		}
	}
	write := n.writeTxn
	if size > machine.DirectBytes {
		write = n.largeTxn
	} else if registers {
		write = n.registerTxn
	}
	for { // a member that receives ErrSchemasChanged has applied the new schemas
		res, err := write(ctx, c, t, size)
		if !errors.Is(err, machine.ErrSchemasChanged) {
			return res, err
		}
	}
}

// returnsKeys reports whether the result of t can contain keys and values.
func returnsKeys(t *kv.Txn) bool {
	for _, ops := range [...][]kv.Op{t.Success, t.Failure} {
		for i := range ops {
			op := &ops[i]
			if op.PrevKV || op.Kind == kv.OpRange {
				return true
			}
			if op.Kind == kv.OpTxn && returnsKeys(op.Txn) {
				return true
			}
		}
	}
	return false
}

// reserveResult reserves memory for the result of the transaction by calling t.Reserve.
func (n *Node) reserveResult(t *kv.Txn) error {
	view := n.machine.View()
	defer view.Close()
	return view.ReserveResult(t)
}

// writeTxn replicates a transaction as one command.
func (n *Node) writeTxn(ctx context.Context, c *events.Call, t *kv.Txn, size int64) (kv.TxnResult, error) {
	check, err := n.checkRules(ctx, t, size)
	if err != nil {
		return kv.TxnResult{}, err
	}
	queued, err := n.awaitWrite(ctx, size)
	if err != nil {
		return kv.TxnResult{}, err
	}
	if queued {
		defer n.endWrite(size)
	}
	result, err := n.path.Propose(ctx, writepath.Options{Call: c, Except: writepath.ConflictChecked}, func(dst []byte) []byte {
		return check.Append(machine.EncodeTxn(dst, t))
	})
	if err != nil {
		return kv.TxnResult{}, n.rules.Explain(&check, err)
	}
	return txnResult(result)
}

func txnResult(result any) (kv.TxnResult, error) {
	if r, ok := result.(*kv.TxnResult); ok {
		return *r, nil
	}
	return kv.TxnResult{}, writepath.UnexpectedResult(result)
}

// authorizeTxn returns an error if the caller lacks a permission for t in the current state of this
// member. The state machine checks this again when it executes t.
func (n *Node) authorizeTxn(ctx context.Context, t *kv.Txn) error {
	view := n.machine.ViewAs(n.Caller(ctx))
	defer view.Close()
	return view.AuthorizeTxn(t)
}

// authorizeEarly checks the caller's permissions for a transaction before it is proposed.
func (n *Node) authorizeEarly(ctx context.Context, t *kv.Txn) error {
	if n.authorizeTxn(ctx, t) == nil {
		return nil
	}
	// The local permissions may be outdated. Apply all committed entries and check again.
	if err := n.path.Barrier(ctx, kv.Strong); err != nil {
		return err
	}
	return n.authorizeTxn(ctx, t)
}

func (n *Node) Compact(ctx context.Context, rev kv.Revision) (kv.Header, error) {
	if rev < 0 {
		return kv.Header{}, &kv.CompactedError{Compacted: n.machine.CompactRevision()}
	}
	return n.path.WriteObserved(ctx, observe.OpCompact, func(dst []byte) []byte { return machine.EncodeCompact(dst, rev) })
}

// Put sets the value of a key.
func (n *Node) Put(ctx context.Context, key, value string, opts ...kv.PutOption) (kv.PutResult, error) {
	return kv.Put(ctx, n, key, value, opts...)
}

// Delete deletes a key. Deleting a key that does not exist is not an error.
func (n *Node) Delete(ctx context.Context, key string) (kv.DeleteResult, error) {
	return kv.Delete(ctx, n, key)
}
