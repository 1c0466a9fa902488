package keysapi

import (
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

// A request that lists keys must read their values to report the values' sizes. These constants
// limit how many keys and bytes one request reads for this purpose.
const (
	maxSizedKeys  = 20_000
	maxSizedBytes = 16 << 20
)

// sizeBudget limits the cost of reporting value sizes in a list of keys, for which the values must
// be read. It holds the number of keys and bytes that the request may still read. The zero
// sizeBudget means that no sizes are reported.
type sizeBudget struct{ keys, bytes int64 }

func (b *sizeBudget) remains() bool { return b.keys > 0 && b.bytes > 0 }

// spend returns the total size of the given values. It also deducts the keys and their size from
// l.budget, which limits how much data one request may read to compute sizes.
func (l *list) spend(keys ...kv.KeyValue) (size int64) {
	for i := range keys {
		size += int64(len(keys[i].Value))
	}
	l.budget.keys -= int64(len(keys))
	l.budget.bytes -= size
	return size
}

// next reads the next page of a key listing, with at most the given number of keys.
func (l *list) next(most int64) (kv.RangeResult, error) {
	// Read the values even for a keys-only listing, to report their sizes. Stop doing so once
	// l.budget, the limit for these extra reads, is used up.
	l.Rest.KeysOnly = l.keysOnly && !l.budget.remains()
	res, err := l.Next(l.ctx, most)
	l.spend(res.KVs...)
	return res, err
}

// levelBytes adds up the sizes of all values under a key prefix. Pass the number of keys under the
// prefix. It returns -1 if reading them would exceed the request's budget.
func (l *list) levelBytes(prefix []byte, count int64) (size int64, err error) {
	if count > l.budget.keys {
		return -1, nil
	}
	p := pager.Pager{Store: l.store, Rest: kv.Range{Key: prefix, End: kv.Prefix(prefix), Revision: l.Rest.Revision, Level: kv.Eventual}}
	for l.budget.bytes > 0 {
		page, err := p.Next(l.ctx, 0)
		size += l.spend(page.KVs...)
		if err != nil || !page.More {
			return size, err
		}
	}
	return -1, nil
}
