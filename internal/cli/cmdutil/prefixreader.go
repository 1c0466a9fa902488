package cmdutil

import (
	"bytes"
	"context"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

// PrefixReader reads all keys with a prefix in pages, at one revision. It omits the reserved keys,
// unless the prefix selects them.
type PrefixReader struct {
	Prefix []byte
	// Revision is the store revision at which the keys are read. If it is 0, the first read sets it
	// to the current revision.
	Revision kv.Revision
	Level    kv.ReadLevel
	KeysOnly bool
	All      bool // also return the reserved keys

	pages pager.Pager
	done  bool
}

// NewPrefixReader returns a reader of the keys at revision; 0 means the latest revision.
func NewPrefixReader(s kv.KV, prefix []byte, revision kv.Revision) *PrefixReader {
	return &PrefixReader{Prefix: prefix, Revision: revision, pages: pager.Pager{Store: s, Rest: pager.Prefix(prefix)}}
}

// Next returns the next page. It is empty after the last key.
func (r *PrefixReader) Next(ctx context.Context) (kv.RangeResult, error) {
	for !r.done {
		r.pages.Rest.Revision, r.pages.Rest.KeysOnly, r.pages.Rest.Level = r.Revision, r.KeysOnly, r.Level
		page, err := r.pages.Next(ctx, 0)
		if err != nil {
			return kv.RangeResult{}, err
		}
		r.Revision, r.done = page.Revision, !page.More
		if !r.All {
			page.KVs = WithoutReserved(page.KVs, r.Prefix)
		}
		if len(page.KVs) > 0 {
			return page, nil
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
