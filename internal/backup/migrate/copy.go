package migrate

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/layout/servicekey"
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
	// Changes is the number of puts and deletes that Follow and CatchUp have copied.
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

	sourceClock, targetClock clock
	expiries                 map[string]time.Time    // of the pending puts that need a TTL
	leased                   []leasedKey             // waiting for writeLeased
	dependent                []dependentKey          // waiting for writeDependent
	writtenInstances         map[servicekey.Ref]bool // their health checks must be written again
	fromSource               keySet                  // the target keys that came from a running source
	revisions                *revisions              // nil without RaiseRevision
}

// New returns a Copier for the plan. Run starts the copy.
func New(p Plan) *Copier {
	if p.Progress == nil {
		p.Progress = io.Discard
	}
	c := &Copier{plan: p, leases: newLeases(p), writer: pager.NewWriter(p.To), key: p.Prefix, end: kv.Prefix(p.Prefix)}
	if len(p.Prefix) == 0 {
		c.key = []byte{0}
		c.end = []byte{0}
	}
	c.expiries = map[string]time.Time{}
	c.writtenInstances = map[servicekey.Ref]bool{}
	c.targetClock.store = p.To
	if source, running := p.From.(*storeSource); running {
		c.sourceClock.store = source.Store
		c.fromSource = keySet{}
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
	return c.leases.keepAliveDuring(ctx, nil, func(ctx context.Context) error {
		if err := c.leases.load(ctx); err != nil {
			return err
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
	all, _ := admin.Quotas(ctx) // etcd returns an error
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
	err := c.walk(ctx, func(s, t *kv.KeyValue) error {
		shrinks := s != nil && t != nil && s.Lease == 0 && len(s.Value) < len(t.Value)
		switch {
		case s == nil && pass.extraKeys:
			return c.handleExtra(ctx, t)
		case s != nil && pass.sourceKeys:
			_, _ = c.plan.Progress.Write([]byte{0}) // a failed progress display does not affect the copy
		case !shrinks:
			return nil
		}
		err := c.copyKey(ctx, s, t)
		if errors.Is(err, errLeaseEnded) {
			return c.handleExtra(ctx, t)
		}
		return err
	})
	if err != nil {
		return err
	}
	return c.writePostponed(ctx)
}

// copyKey writes a source key to the target store, unless t, the target's version of the key or
// nil, is a correct copy. It leaves some keys to writePostponed. It returns errLeaseEnded if
// the source has deleted the key with its lease.
func (c *Copier) copyKey(ctx context.Context, s, t *kv.KeyValue) error {
	lease, err := c.leases.ensure(ctx, s.Lease)
	if err != nil {
		return err
	}
	c.sum.Keys++
	if lease != s.Lease {
		c.sum.Orphans++
	}
	c.fromSource.add(s.Key)
	difference, err := c.difference(ctx, s, t, lease)
	if err != nil {
		return err
	}
	usable := t != nil && !c.leases.wasGranted(lease)
	current := usable && difference == ""
	if usable && c.raising() {
		usable = !tokenWentBack(s, t)
		current = current && !wentBack(s, t)
	}
	switch {
	case dependsOnOthers(s, t):
		c.dependent = append(c.dependent, dependentKey{source: detach(s), lease: lease, current: current})
	case lease != 0:
		k := leasedKey{source: detach(s), exists: t != nil, current: current}
		if usable {
			k.created = t.CreateRevision
		}
		c.leased = append(c.leased, k)
	case current:
		c.sum.Unchanged++
	default:
		return c.write(ctx, s, 0)
	}
	return nil
}

// detach returns a copy of k that does not keep its page in memory.
func detach(k *kv.KeyValue) kv.KeyValue {
	detached := *k
	detached.Key = bytes.Clone(k.Key)
	detached.Value = bytes.Clone(k.Value)
	return detached
}

func (c *Copier) write(ctx context.Context, s *kv.KeyValue, lease kv.LeaseID) error {
	op, err := c.putOf(ctx, s, lease)
	if err != nil {
		return err
	}
	if kind, ref := serviceKind(s.Key); kind == servicekey.Instance {
		c.writtenInstances[ref] = true
	}
	c.sum.Written++
	return c.add(ctx, op)
}

// isInternal reports whether key is one of Concord's own keys, and the user has not selected these
// explicitly.
func (c *Copier) isInternal(key []byte) bool {
	reserved := []byte(kv.ReservedPrefix)
	return bytes.HasPrefix(key, reserved) && !bytes.HasPrefix(c.plan.Prefix, reserved)
}

// handleExtra deletes or counts a key that exists only in the target, as the plan requests. t can
// be nil.
func (c *Copier) handleExtra(ctx context.Context, t *kv.KeyValue) error {
	if t == nil || c.isInternal(t.Key) {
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
	c.setTTLs(ops)
	res, err := c.writer.Txn(ctx, kv.Txn{Success: ops})
	if err == nil && c.raising() {
		c.revisions.reached = res.Revision
	}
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
