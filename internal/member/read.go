package member

import (
	"context"

	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// ReadyForReads is like [Node.Ready], but also fails if the voters' data has diverged so far that
// no version has a majority.
func (n *Node) ReadyForReads(ctx context.Context) error {
	if err := n.Ready(ctx); err != nil {
		return err
	}
	return n.path.CheckUndisputed()
}

func (n *Node) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	c := n.events.Begin(ctx, new(events.Call), observe.OpRange)
	res, err := n.readRange(ctx, &r)
	n.doctor.SampleRange(ctx, &r, res.KVs)
	n.events.NoteDenial(ctx, "read", r.Key, r.End, err)
	if c != nil {
		c.SetRange(&r, len(res.KVs), res.Revision)
		n.events.End(ctx, c, err)
	}
	return res, err
}

func (n *Node) readRange(ctx context.Context, r *kv.Range) (kv.RangeResult, error) {
	if err := n.cfg.Limits.CheckRange(r); err != nil {
		return kv.RangeResult{}, err
	}
	queued, err := n.awaitRead(ctx, r.Level, r)
	if err != nil {
		return kv.RangeResult{}, err
	}
	if queued {
		defer n.endRead()
	}
	view := n.machine.ViewAs(n.Caller(ctx))
	defer view.Close()
	return view.Range(r)
}

// Get returns the value of a key. It returns [kv.ErrKeyNotFound] if the key does not exist.
func (n *Node) Get(ctx context.Context, key string, level kv.ReadLevel) (kv.KeyValue, error) {
	if kv.CallerOf(ctx) != nil {
		return kv.Get(ctx, n, key, level)
	}
	c := n.events.Begin(ctx, new(events.Call), observe.OpGet)
	found, err := n.get(ctx, key, level)
	if c != nil {
		c.Level = level.String()
		c.Bytes = int64(len(key))
		if err == nil {
			c.Keys = 1
		}
		n.events.End(ctx, c, err)
	}
	return found, err
}

// get returns the value of a key without checking rights.
func (n *Node) get(ctx context.Context, key string, level kv.ReadLevel) (kv.KeyValue, error) {
	if err := n.cfg.Limits.CheckRange(&kv.Range{Key: []byte(key), Level: level}); err != nil {
		return kv.KeyValue{}, err
	}
	if err := n.path.DataBarrier(ctx, level); err != nil {
		return kv.KeyValue{}, err
	}
	found, ok := n.machine.Get([]byte(key))
	if !ok {
		return kv.KeyValue{}, kv.ErrKeyNotFound
	}
	return found, nil
}

// readTxn executes a read-only transaction.
func (n *Node) readTxn(ctx context.Context, t *kv.Txn) (kv.TxnResult, error) {
	queued, err := n.awaitRead(ctx, txnLevel(t), appendRanges(nil, t)...)
	if err != nil {
		return kv.TxnResult{}, err
	}
	if queued {
		defer n.endRead()
	}
	view := n.machine.ViewAs(n.Caller(ctx))
	defer view.Close()
	return view.Txn(t)
}

// txnLevel returns the consistency level of a transaction. As in etcd, it is [kv.Eventual] only if
// all of its reads ask for that. Comparisons do not count, and an empty transaction is [kv.Strong].
func txnLevel(t *kv.Txn) kv.ReadLevel {
	for _, ops := range [...][]kv.Op{t.Success, t.Failure} {
		for i := range ops {
			switch {
			case ops[i].Kind == kv.OpRange && ops[i].Range.Level != kv.Eventual:
				return kv.Strong
			case ops[i].Kind == kv.OpTxn && txnLevel(ops[i].Txn) != kv.Eventual:
				return kv.Strong
			}
		}
	}
	if len(t.Success)+len(t.Failure) == 0 {
		return kv.Strong
	}
	return kv.Eventual
}

// linearizableView returns a view of the state that contains all acknowledged writes. The caller
// must close the view.
func (n *Node) linearizableView(ctx context.Context) (machine.View, error) {
	if err := n.path.DataBarrier(ctx, kv.Strong); err != nil {
		return machine.View{}, err
	}
	return n.machine.ViewAs(n.Caller(ctx)), nil
}
