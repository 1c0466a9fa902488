package cmdutil

import (
	"bytes"
	"context"

	"github.com/concord-kv/concord/kv"
)

// PrefixReader reads all keys with a prefix in pages, at one revision. It omits the reserved keys, unless the
// prefix selects them.
type PrefixReader struct {
	store       kv.KV
	Prefix      []byte
	first, Last []byte // the range of the remaining keys
	Revision    kv.Revision
	page        int64
	done        bool
	KeysOnly    bool
	All         bool // also return the reserved keys
}

const (
	minPage = 100
	maxPage = 10_000
	// pageBytes is the approximate size of a page.
	pageBytes = 4 << 20
)

// NewPrefixReader returns a reader of the keys at revision; 0 means the latest revision.
func NewPrefixReader(s kv.KV, prefix []byte, revision kv.Revision) *PrefixReader {
	r := &PrefixReader{store: s, Prefix: prefix, Last: kv.Prefix(prefix), Revision: revision, page: minPage}
	r.first = r.Start()
	return r
}

// Start returns the start of the range of all keys.
func (r *PrefixReader) Start() []byte {
	if len(r.Prefix) == 0 {
		return []byte{0}
	}
	return r.Prefix
}

// Next returns the next page. It is empty after the last key.
func (r *PrefixReader) Next(ctx context.Context) (kv.RangeResult, error) {
	for !r.done {
		res, err := r.store.Range(ctx,
			kv.Range{Key: r.first, End: r.Last, Revision: r.Revision, Limit: r.page, KeysOnly: r.KeysOnly, NoCount: true})
		if err != nil {
			return kv.RangeResult{}, err
		}
		if r.Revision == 0 {
			r.Revision = res.Revision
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
		if !r.All {
			res.KVs = WithoutReserved(res.KVs, r.Prefix)
		}
		if len(res.KVs) > 0 {
			return res, nil
		}
	}
	return kv.RangeResult{}, nil
}

// WithoutReserved removes the keys that start with [kv.ReservedPrefix] from kvs. If the requested
// prefix itself starts with kv.ReservedPrefix, it removes nothing.
func WithoutReserved(kvs []kv.KeyValue, prefix []byte) []kv.KeyValue {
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
