package migrate

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

// Plan describes which keys to copy, from which source and to which target.
type Plan struct {
	From Source
	To   kv.Store
	// Prefix selects the keys to copy. An empty prefix means all keys and all leases,
	// including leases without keys.
	Prefix []byte
	// Delete enables the deletion of keys that exist only in the target store. Keys that Concord
	// reserves for its own data are not deleted.
	Delete bool
	// KeepLeased prevents the deletion of target keys that have a lease, such as the locks of
	// running clients. Set it if the source store has no leases.
	KeepLeased bool
	// OnExtra, if not nil, receives each key that exists only in the target store.
	OnExtra func(key []byte, deleted bool)
	// If Progress is not nil, the Copier writes one byte to it for each key that it compares.
	Progress io.Writer
}

// Summary counts the results of a copy.
type Summary struct {
	// Revision is the source revision up to which the target has all changes.
	Revision kv.Revision
	// Keys is the number of keys in the source. Written counts the keys that were created or
	// changed in the target. Unchanged counts the keys that were already equal. Orphans counts the
	// keys that were copied without a lease, because their lease is missing in the source file.
	Keys, Written, Unchanged, Orphans int64
	// Of the keys that existed only in the target, Deleted counts those that the copy has deleted,
	// and Extra counts those that it has kept.
	Deleted, Extra int64
	// Leases is the number of source leases that now exist in the target. Granted
	// counts those that the copy created there.
	Leases, Granted int64
	// Changes is the number of puts and deletes that Follow has copied.
	Changes int64
}

// Copier copies keys and leases as described by a [Plan]. Its methods must be called from
// one goroutine.
type Copier struct {
	plan       Plan
	step       step
	key, end   []byte
	leases     *leases
	writer     *pager.Writer
	batch      []kv.Op
	batchBytes int
	sum        Summary
}

// New returns a Copier for the plan. Run starts the copy.
func New(p Plan) *Copier {
	if p.Progress == nil {
		p.Progress = io.Discard
	}
	c := &Copier{plan: p, leases: newLeases(p.From, p.To), writer: pager.NewWriter(p.To), key: p.Prefix, end: kv.Prefix(p.Prefix)}
	if len(p.Prefix) == 0 {
		c.key = []byte{0}
		c.end = []byte{0}
	}
	c.step = step{source: p.From, deletes: p.deletes}
	c.sum.Revision = p.From.Revision()
	return c
}

// Summary returns the results so far.
func (c *Copier) Summary() Summary {
	c.sum.Leases, c.sum.Granted = c.leases.counts()
	return c.sum
}

// Run copies all differences. To continue the copy after an error, create a new Copier for the same
// plan. Run renews the copied leases in the target until it returns.
func (c *Copier) Run(ctx context.Context) error {
	if err := c.leases.load(ctx); err != nil {
		return err
	}
	return c.leases.keepAliveDuring(ctx, nil, func(ctx context.Context) error {
		if len(c.plan.Prefix) == 0 {
			if err := c.leases.grantAll(ctx); err != nil {
				return err
			}
		}
		if !c.hasQuota(ctx) {
			return c.merge(ctx, mergePass{extraKeys: true, sourceKeys: true})
		}
		// Free space first: this pass only deletes keys and writes values that have become smaller.
		// Otherwise the old and the new data together could exceed the target's quota.
		if err := c.merge(ctx, mergePass{extraKeys: true}); err != nil {
			return err
		}
		shrunk := c.sum.Written
		c.sum.Keys = 0 // the second pass counts the shrunk keys again
		err := c.merge(ctx, mergePass{sourceKeys: true})
		c.sum.Unchanged = max(0, c.sum.Unchanged-shrunk)
		return err
	})
}

func (c *Copier) hasQuota(ctx context.Context) bool {
	admin, ok := c.plan.To.(kv.QuotaAdmin)
	if !ok {
		return false
	}
	all, _ := admin.Quotas(ctx) // etcd and older members return an error
	return slices.ContainsFunc(all, func(q kv.Quota) bool { return kv.OverlapsPrefix(c.key, c.end, q.Prefix) })
}

// mergePass selects the work of one call of merge.
type mergePass struct {
	// extraKeys enables the handling of keys that exist in the target store but not in the source.
	// They are deleted or only counted; see handleExtra.
	extraKeys bool
	// sourceKeys makes merge copy all keys of the source store. If it is false, merge copies a key
	// only to free space in the target: the key must have a shorter value than before, and no
	// lease.
	sourceKeys bool
}

// merge compares the source store with the target store in key order, and writes the differences to
// the target.
func (c *Copier) merge(ctx context.Context, pass mergePass) error {
	from := newCursor(pager.ReaderFunc(c.plan.From.Page), c.key, c.end)
	to := newCursor(pager.ReaderFunc(func(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
		r.Revision = 0 // the copy writes to the target, which can compact the revision of the first page
		return c.plan.To.Range(ctx, r)
	}), c.key, c.end)
	for {
		s, err := from.peek(ctx)
		if err != nil {
			return err
		}
		t, err := to.peek(ctx)
		if err != nil {
			return err
		}
		order := 0 // negative: the key is only in the source; positive: only in the target
		switch {
		case s == nil && t == nil:
			return c.flush(ctx)
		case s == nil:
			order = 1
		case t == nil:
			order = -1
		default:
			order = bytes.Compare(s.Key, t.Key)
		}
		shrinks := order == 0 && s.Lease == 0 && len(s.Value) < len(t.Value)
		switch {
		case order > 0 && pass.extraKeys:
			err = c.handleExtra(ctx, t)
		case order <= 0 && pass.sourceKeys:
			_, _ = c.plan.Progress.Write([]byte{0}) // a failed progress display does not affect the copy
			err = c.copyKey(ctx, s, t, order == 0)
		case shrinks:
			err = c.copyKey(ctx, s, t, true)
		}
		if err != nil {
			return err
		}
		if order <= 0 {
			from.pop()
		}
		if order >= 0 {
			to.pop()
		}
	}
}

// copyKey writes a source key to the target store, unless the target already has the same value and
// lease. The argument t is the target's version of the key, if one exists.
func (c *Copier) copyKey(ctx context.Context, s, t *kv.KeyValue, exists bool) error {
	c.sum.Keys++
	lease, err := c.leases.ensure(ctx, s.Lease)
	switch {
	case errors.Is(err, errLeaseEnded): // the key was deleted with its lease
		c.sum.Keys--
		if exists {
			return c.handleExtra(ctx, t)
		}
		return nil
	case err != nil:
		return err
	case lease != s.Lease:
		c.sum.Orphans++
	}
	sameLifetime := exists && t.Lease == lease && t.Expires == 0
	if sameLifetime && bytes.Equal(s.Value, t.Value) && !c.leases.wasGranted(lease) {
		c.sum.Unchanged++
		return nil
	}
	c.sum.Written++
	return c.add(ctx, kv.Op{Kind: kv.OpPut, Key: s.Key, Value: s.Value, Lease: lease})
}

// handleExtra deletes or counts a key that exists only in the target, as the plan requests.
func (c *Copier) handleExtra(ctx context.Context, t *kv.KeyValue) error {
	// Leave Concord's internal keys alone, unless the user has selected them explicitly.
	reserved := []byte(kv.ReservedPrefix)
	if bytes.HasPrefix(t.Key, reserved) && !bytes.HasPrefix(c.plan.Prefix, reserved) {
		return nil
	}
	keep := !c.plan.deletes(t)
	if c.plan.OnExtra != nil {
		c.plan.OnExtra(t.Key, !keep)
	}
	if keep {
		c.sum.Extra++
		return nil
	}
	c.sum.Deleted++
	return c.add(ctx, kv.Op{Kind: kv.OpDelete, Key: t.Key})
}

// batchOps and batchBytes limit each transaction that the Copier writes to the target store. They
// are low enough for every server.
const (
	batchOps   = 100
	batchBytes = 1 << 20
)

func (c *Copier) add(ctx context.Context, op kv.Op) error {
	size := len(op.Key) + len(op.Value)
	wouldBeTooLarge := len(c.batch) > 0 && c.batchBytes+size > batchBytes
	if len(c.batch) == batchOps || wouldBeTooLarge {
		if err := c.flush(ctx); err != nil {
			return err
		}
	}
	c.batch = append(c.batch, op)
	c.batchBytes += size
	return nil
}

func (c *Copier) flush(ctx context.Context) error {
	err := c.apply(ctx, c.batch)
	c.batch = c.batch[:0]
	c.batchBytes = 0
	return err
}

// commit writes ops to the target in one transaction. If a lease has expired in the
// target, commit creates it again and retries.
func (c *Copier) commit(ctx context.Context, ops []kv.Op) error {
	_, err := c.writer.Txn(ctx, kv.Txn{Success: ops})
	if !errors.Is(err, kv.ErrLeaseNotFound) {
		return err
	}
	for i := range ops {
		if ops[i].Lease == 0 {
			continue
		}
		c.leases.forget(ops[i].Lease)
		if _, err := c.leases.ensure(ctx, ops[i].Lease); err != nil && !errors.Is(err, errLeaseEnded) {
			return err
		}
	}
	_, err = c.writer.Txn(ctx, kv.Txn{Success: ops})
	return err
}
