package migrate

import (
	"cmp"
	"context"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// leasedKey is a source key with a lease. A lock or an election belongs to its oldest key, so the
// target must create these keys in the same order as the source. Otherwise a waiter would get a
// lock that is still held.
type leasedKey struct {
	source kv.KeyValue
	// created is the create revision in the target, or 0 if the key must be created there.
	created kv.Revision
	// exists is true if the target has the key, and current if it also needs no write.
	exists, current bool
}

// sortByCreation sorts keys by their creation in the source. It returns how many of them, from the
// start, the target has in this order.
func sortByCreation(keys []leasedKey) (ordered int) {
	slices.SortFunc(keys, func(a, b leasedKey) int {
		return cmp.Or(cmp.Compare(a.source.CreateRevision, b.source.CreateRevision), cmp.Compare(a.created, b.created))
	})
	var previous leasedKey
	for i, k := range keys {
		younger := k.source.CreateRevision > previous.source.CreateRevision
		tooOld := younger && k.created <= previous.created
		if k.created == 0 || tooOld {
			return i
		}
		previous = k
	}
	return len(keys)
}

// writeLeased writes the keys that copyKey has postponed, and all pending writes. From the first
// key that is missing or out of order, it creates all keys again.
func (c *Copier) writeLeased(ctx context.Context) error {
	keys := c.leased
	c.leased = nil
	ordered := sortByCreation(keys)
	// Delete the youngest key first, so that a waiter is never the oldest key of its lock.
	for _, k := range slices.Backward(keys[ordered:]) {
		if !k.exists {
			continue
		}
		if err := c.add(ctx, kv.Op{Kind: kv.OpDelete, Key: k.source.Key}); err != nil {
			return err
		}
	}
	var creating kv.Revision // the create revision, in the source, of the new keys in the batch
	for i, k := range keys {
		if i < ordered && k.current {
			c.sum.Unchanged++
			continue
		}
		if i >= ordered && k.source.CreateRevision != creating {
			creating = k.source.CreateRevision
			if err := c.flush(ctx); err != nil {
				return err
			}
		}
		if err := c.write(ctx, &k.source, k.source.Lease); err != nil {
			return err
		}
	}
	return c.flush(ctx)
}
