package migrate

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"

	"github.com/concord-kv/concord/internal/keys/schemaplan"
	"github.com/concord-kv/concord/kv"
)

// Follow watches the source server after [Copier.Run] and copies new changes to the target store.
// Each source revision becomes one transaction, if the limits of the target allow that. Follow
// calls onRevision after each revision, and returns nil when ctx ends. The target can then be
// behind: call [Copier.CatchUp].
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
			if err := cmp.Or(ctx.Err(), c.stayAhead(ctx, batch.Revision)); err != nil {
				return err
			}
			// A canceled write could arrive later, and replace a newer value of CatchUp.
			if err := c.applyBatch(context.WithoutCancel(ctx), &batch); err != nil {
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
		if last[string(ev.KV.Key)] != i || isWorkingState(ev.KV.Key) {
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
			if op, err = c.putOf(ctx, &ev.KV, lease); err != nil {
				return err
			}
			c.fromSource.add(op.Key)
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
	for _, op := range ops {
		if op.Kind == kv.OpDelete {
			c.fromSource.remove(op.Key)
		}
	}
	c.sum.Changes += int64(len(ops))
	c.sum.Revision = max(c.sum.Revision, batch.Revision)
	return nil
}

// CatchUp copies what the source has changed between the end of [Copier.Follow] and now. It reads
// the keys instead of the events: that is faster for a long backlog, and it finds a deletion that
// the watch of an old etcd has omitted after a compaction.
//
// CatchUp does not revert what a program has written to the target. [Copier.Finish] reports that.
func (c *Copier) CatchUp(ctx context.Context) error {
	if err := c.leases.renew(ctx, nil); err != nil {
		return err
	}
	before := c.sum
	err := c.leases.keepAliveDuring(ctx, nil, c.copyBacklog)
	before.Changes += c.sum.Written - before.Written + c.sum.Deleted - before.Deleted
	c.sum = before // the other counts describe the first copy
	if err == nil {
		c.sum.Revision = c.plan.From.Revision()
	}
	return err
}

func (c *Copier) copyBacklog(ctx context.Context) error {
	if err := c.advanceSource(ctx); err != nil {
		return err
	}
	if err := c.leases.load(ctx); err != nil {
		return err
	}
	if err := c.stayAhead(ctx, c.plan.From.Revision()); err != nil {
		return err
	}
	c.step.deletes = func(k *kv.KeyValue) bool { return c.fromSource.has(k.Key) }
	if err := c.walk(ctx, func(s, t *kv.KeyValue) error { return c.catchUpKey(ctx, s, t) }); err != nil {
		return err
	}
	if err := c.writePostponed(ctx); err != nil {
		return err
	}
	return c.leases.revokeEnded(ctx)
}

func (c *Copier) catchUpKey(ctx context.Context, s, t *kv.KeyValue) error {
	if s != nil && s.ModRevision <= c.sum.Revision {
		difference, err := c.difference(ctx, s, t, s.Lease)
		if err != nil || difference != "" {
			return err
		}
	}
	if s != nil {
		if err := c.copyKey(ctx, s, t); !errors.Is(err, errLeaseEnded) {
			return err
		}
	}
	if t == nil || !c.step.deletes(t) {
		return nil
	}
	c.sum.Deleted++
	return c.add(ctx, kv.Op{Kind: kv.OpDelete, Key: t.Key})
}

// keySet stores the hashes of keys, which need less memory. The nil set stays empty.
type keySet map[[sha256.Size224]byte]bool

func (s keySet) add(key []byte) {
	if s != nil {
		s[sha256.Sum224(key)] = true
	}
}

func (s keySet) remove(key []byte)   { delete(s, sha256.Sum224(key)) }
func (s keySet) has(key []byte) bool { return s[sha256.Sum224(key)] }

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
