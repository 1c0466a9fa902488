package member

import (
	"cmp"
	"context"

	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// barrier waits until the state of this member is recent enough for a read with the given
// consistency level.
func (n *Node) barrier(ctx context.Context, level kv.ReadLevel) error {
	if err := n.checkServing(); err != nil {
		return err
	}
	switch {
	case level == kv.Eventual:
		return n.checkHasData()
	case level == kv.Leader && n.replica.LeaderRead():
		return nil
	}
	if err := n.checkBlocked(); err != nil {
		return err
	}
	err := n.replica.ReadIndex(ctx)
	if err == nil && !n.timeline.caughtUp.Load() {
		n.timeline.caughtUp.Store(true)
	}
	// Check again that this member may serve requests. During the wait, its data may have been
	// found to differ from that of the majority.
	return cmp.Or(mapReadError(err), n.checkServing())
}

// dataBarrier waits like [Node.barrier], and then fails if the voters have different data and it is
// unknown whose is correct. Requests that return keys, leases, history or a backup call it.
func (n *Node) dataBarrier(ctx context.Context, level kv.ReadLevel) error {
	if err := n.barrier(ctx, level); err != nil {
		return err
	}
	return n.checkUndisputed()
}

// ReadyForReads is like [Node.Ready], but also fails if the voters' data has diverged so far that
// no version has a majority.
func (n *Node) ReadyForReads(ctx context.Context) error {
	if err := n.Ready(ctx); err != nil {
		return err
	}
	return n.checkUndisputed()
}

func (n *Node) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	c := n.events.Begin(ctx, new(events.Call), observe.OpRange)
	res, err := n.readRange(ctx, &r)
	n.doctor.SampleRange(ctx, &r, res.KVs)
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
	if err := n.dataBarrier(ctx, r.Level); err != nil {
		return kv.RangeResult{}, err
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
	if err := n.dataBarrier(ctx, level); err != nil {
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
	if err := n.dataBarrier(ctx, txnLevel(t)); err != nil {
		return kv.TxnResult{}, err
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
	if err := n.dataBarrier(ctx, kv.Strong); err != nil {
		return machine.View{}, err
	}
	return n.machine.ViewAs(n.Caller(ctx)), nil
}

// errReplaying means that the member is still applying its log after a restart. It matches
// [kv.ErrNoLeader] for two reasons: clients then try another member, and the liveness probe /livez
// does not trigger a restart.
var errReplaying = withCause(kv.ErrNoLeader, kv.Errorf(kv.Unavailable, "this member has not yet applied its log after a restart"))

// checkHasData returns an error until n has the data of its cluster. An incomplete state would
// report existing keys as missing.
func (n *Node) checkHasData() error {
	if n.replica.Applied() < n.replayTo {
		return errReplaying
	}
	if n.machine.Cluster() != 0 {
		return nil
	}
	if n.replica.Paused() {
		return kv.WithNextStep(kv.Errorf(kv.Unavailable, "this member has no data yet: the data exceeds its memory limit"),
			"use another member; give this one more memory, and raise its --memory-limit")
	}
	return kv.WithNextStep(kv.Errorf(kv.Unavailable, "this member has no data yet: it is %v", cmp.Or(n.CopyProgress(), new(kv.CopyProgress))),
		"use another member, or wait until the copy is complete")
}
