package main

import (
	"bytes"
	"context"

	"github.com/concord-kv/concord/kv"
)

// prefixReader reads all keys with a prefix in pages, at one revision. It omits the reserved keys, unless the
// prefix selects them.
type prefixReader struct {
	store       kv.KV
	prefix      []byte
	first, last []byte // the range of the remaining keys
	revision    kv.Revision
	page        int64
	done        bool
	keysOnly    bool
	all         bool // also return the reserved keys
}

const (
	minPage = 100
	maxPage = 10_000
	// pageBytes is the approximate size of a page.
	pageBytes = 4 << 20
)

func newReader(s kv.KV, prefix []byte, revision kv.Revision) *prefixReader {
	r := &prefixReader{store: s, prefix: prefix, last: kv.Prefix(prefix), revision: revision, page: minPage}
	r.first = r.start()
	return r
}

// start returns the start of the range of all keys.
func (r *prefixReader) start() []byte {
	if len(r.prefix) == 0 {
		return []byte{0}
	}
	return r.prefix
}

// next returns the next page. It is empty after the last key.
func (r *prefixReader) next(ctx context.Context) (kv.RangeResult, error) {
	for !r.done {
		res, err := r.store.Range(ctx, kv.Range{Key: r.first, End: r.last, Revision: r.revision, Limit: r.page, KeysOnly: r.keysOnly, NoCount: true})
		if err != nil {
			return kv.RangeResult{}, err
		}
		if r.revision == 0 {
			r.revision = res.Revision
		}
		r.done = !res.More
		size := 1
		for i := range res.KVs {
			size += len(res.KVs[i].Key) + len(res.KVs[i].Value)
		}
		if len(res.KVs) > 0 {
			r.first = append(bytes.Clone(res.KVs[len(res.KVs)-1].Key), 0)
			r.page = min(max(int64(len(res.KVs))*pageBytes/int64(size), 1), maxPage)
		}
		if !r.all {
			res.KVs = withoutReserved(res.KVs, r.prefix)
		}
		if len(res.KVs) > 0 {
			return res, nil
		}
	}
	return kv.RangeResult{}, nil
}

// withoutReserved removes the keys that start with [kv.ReservedPrefix] from kvs. If the requested
// prefix itself starts with kv.ReservedPrefix, it removes nothing.
func withoutReserved(kvs []kv.KeyValue, prefix []byte) []kv.KeyValue {
	if bytes.HasPrefix(prefix, []byte(kv.ReservedPrefix)) {
		return kvs
	}
	out := kvs[:0]
	for _, k := range kvs {
		if !bytes.HasPrefix(k.Key, []byte(kv.ReservedPrefix)) {
			out = append(out, k)
		}
	}
	return out
}
