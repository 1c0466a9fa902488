package migrate

import (
	"context"
	"errors"
	"fmt"

	"github.com/concord-kv/concord/internal/keys/schemaplan"
	"github.com/concord-kv/concord/kv"
)

// Follow watches the source server after [Copier.Run] and copies new changes to the target store.
// Each source revision becomes one transaction, if the limits of the target allow that. Follow
// calls onRevision after each revision, and returns nil when ctx ends.
func (c *Copier) Follow(ctx context.Context, onRevision func()) error {
	source, running := c.plan.From.(*storeSource)
	if !running {
		return kv.Errorf(kv.InvalidArgument, "cannot follow changes, because the source is a file: only a running server sends changes")
	}
	err := c.leases.keepAliveDuring(ctx, source.Store, func(ctx context.Context) error {
		watch := kv.WatchRequest{Key: c.key, End: c.end, Start: c.sum.Revision + 1}
		for batch, err := range source.Watch(ctx, watch) {
			if err != nil {
				return err
			}
			if err := c.applyBatch(ctx, &batch); err != nil {
				return err
			}
			onRevision()
		}
		return ctx.Err()
	})
	if ctx.Err() != nil {
		return nil
	}
	return err
}

func (c *Copier) applyBatch(ctx context.Context, batch *kv.WatchBatch) error {
	last := map[string]int{} // the last event of each key; a revision can put a key and then delete it
	for i := range batch.Events {
		last[string(batch.Events[i].KV.Key)] = i
	}
	ops := make([]kv.Op, 0, len(last))
	for i := range batch.Events {
		ev := &batch.Events[i]
		if last[string(ev.KV.Key)] != i {
			continue
		}
		op := kv.Op{Kind: kv.OpDelete, Key: ev.KV.Key}
		if ev.Type == kv.PutEvent {
			lease, err := c.leases.ensure(ctx, ev.KV.Lease)
			if errors.Is(err, errLeaseEnded) {
				continue // the watch will also report that the key was deleted
			}
			if err != nil {
				return err
			}
			op = kv.Op{Kind: kv.OpPut, Key: ev.KV.Key, Value: ev.KV.Value, Lease: lease}
		}
		ops = append(ops, op)
	}
	c.step.source = &storeSource{Store: c.plan.From.(*storeSource).Store, rev: batch.Revision}
	c.step.deletes = func(k *kv.KeyValue) bool {
		_, changed := last[string(k.Key)]
		return changed
	}
	if err := c.apply(ctx, ops); err != nil {
		return err
	}
	c.sum.Changes += int64(len(ops))
	c.sum.Revision = max(c.sum.Revision, batch.Revision)
	return nil
}

// apply writes ops in one transaction. If the target rejects the transaction as too large, apply
// writes each half of ops separately, so that an error names the rejected key.
func (c *Copier) apply(ctx context.Context, ops []kv.Op) error {
	if len(ops) == 0 {
		return nil
	}
	err := c.commit(ctx, ops)
	if errors.Is(err, kv.ErrSchemaViolation) {
		exempt := schemaplan.Exempt{}
		_, _ = exempt.Check(ctx, c.plan.To, ops, func(key, end []byte) (bool, error) { return c.leavesKeys(ctx, key, end) })
		exempt.Apply(ops)
		err = c.commit(ctx, ops) // reports a violation that remains
	}
	tooLarge := errors.Is(err, kv.ErrTooManyOps) || errors.Is(err, kv.ErrRequestTooLarge) || errors.Is(err, kv.ErrKeyTooLarge)
	switch {
	case !tooLarge:
		return err
	case len(ops) == 1:
		return fmt.Errorf("write key %.100q: %w", ops[0].Key, err)
	}
	half := len(ops) / 2
	if err := c.apply(ctx, ops[:half]); err != nil {
		return err
	}
	return c.apply(ctx, ops[half:])
}
