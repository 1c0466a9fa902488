package migrate

import (
	"bytes"
	"context"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

// step describes what the Copier is writing: all keys during Run, or the changes of one source
// revision during Follow.
type step struct {
	// source provides the keys of the source store, as they were at the revision that is being
	// copied.
	source Source
	// deletes reports whether this step of the copy deletes the given key. It is called for keys
	// that exist only in the target store.
	deletes func(*kv.KeyValue) bool
}

// deletes reports whether Run deletes a key that exists only in the target.
func (p *Plan) deletes(k *kv.KeyValue) bool {
	exempt := p.KeepLeased && k.Lease != 0
	return p.Delete && bytes.HasPrefix(k.Key, p.Prefix) && !exempt
}

// leavesKeys reports whether any key will be left in the given range of the target store after the
// Copier's pending writes. The range must be a single key or a prefix.
func (c *Copier) leavesKeys(ctx context.Context, key, end []byte) (bool, error) {
	if kv.OverlapsPrefix(key, end, string(c.plan.Prefix)) {
		first, last := key, end
		if !bytes.HasPrefix(key, c.plan.Prefix) {
			first, last = c.key, c.end
		}
		if n, err := c.step.source.Count(ctx, first, last); err != nil || n > 0 {
			return n > 0, err
		}
	}
	for page, err := range pager.Pages(ctx, c.plan.To, kv.Range{Key: key, End: end}) {
		if err != nil {
			return false, err
		}
		for i := range page.KVs {
			if !c.step.deletes(&page.KVs[i]) {
				return true, nil
			}
		}
	}
	return false, nil
}
