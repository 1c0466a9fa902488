package apply

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/layout/applyrecord"
	"github.com/concord-kv/concord/kv"
)

// record lists the keys that one configuration of 'concord apply' owns. A configuration owns the keys that it has created, or has taken
// over from another configuration.
type record struct {
	key      string
	revision kv.Revision // of the last change of the record; 0 if it does not exist
	keys     map[string]applyrecord.Entry
	// prefix is the key prefix of the current [Request]. The record can also list keys under prefixes that earlier requests have used.
	prefix string
	// moved is true if this record must be saved even though no key is written, for example because a key has moved to another owner.
	moved bool
}

// loadRecord reads the list of keys that the named configuration has created. The result is never
// nil: it is an empty list after an error, or if no list is stored.
func loadRecord(ctx context.Context, s kv.KV, name, prefix string) (*record, error) {
	r := &record{key: applyrecord.Prefix + name, keys: map[string]applyrecord.Entry{}, prefix: prefix}
	res, err := s.Range(ctx, kv.Range{Key: []byte(r.key)})
	if err != nil || len(res.KVs) == 0 {
		return r, err
	}
	r.revision = res.KVs[0].ModRevision
	keys, err := applyrecord.Decode(&res.KVs[0])
	for _, k := range keys {
		r.keys[string(k.Key)] = k
	}
	return r, err
}

// hasPrefix reports whether 'concord apply' wrote the key with exactly the prefix r.prefix. For example, a key written with the prefix
// "app/db/" does not belong to "app/".
func (r *record) hasPrefix(key string) bool {
	size := r.keys[key].PrefixBytes
	// size is the length of the prefix with which the key was written, or nil if that was not recorded.
	return strings.HasPrefix(key, r.prefix) && (size == nil || *size == len(r.prefix))
}

// claim reports whether the key is still the one that r lists, and has not been deleted and created again. If so, it records that the
// key belongs to r.prefix.
func (r *record) claim(key string, current *kv.KeyValue) bool {
	e := r.keys[key]
	// A different create revision means that someone has deleted the key and created it again, so it is no longer ours.
	if e.Created != current.CreateRevision {
		return false
	}
	r.moved = r.moved || !r.hasPrefix(key)
	r.keys[key] = applyrecord.Entry{Key: e.Key, Version: e.Version, PrefixBytes: new(len(r.prefix))}
	return true
}

// written updates r for a key that is about to be written: r lists the key afterwards only if owned is true. The argument "before" is
// the key's current state, or nil for a new key.
func (r *record) written(key string, before *kv.KeyValue, owned bool) {
	if owned {
		created := applyrecord.Version{Created: applyrecord.VersionOf(before).Created}
		r.keys[key] = applyrecord.Entry{Key: []byte(key), Version: created, PrefixBytes: new(len(r.prefix))}
	} else {
		delete(r.keys, key)
	}
}

// adopt adds k to r, the list of keys that 'concord apply' manages. It is for a key that already has the right value and so will not be
// written.
func (r *record) adopt(k *kv.KeyValue) {
	r.keys[string(k.Key)] = applyrecord.Entry{Key: k.Key, Version: applyrecord.VersionOf(k), PrefixBytes: new(len(r.prefix))}
	r.moved = true
}

func (r *record) sorted() []string { return slices.Sorted(maps.Keys(r.keys)) }

// op returns the operation that saves r, the list of keys that a configuration has created. For an empty list, the operation is a
// delete.
func (r *record) op() kv.Op {
	var entries []applyrecord.Entry
	for _, key := range r.sorted() {
		entries = append(entries, r.keys[key])
	}
	return applyrecord.Op([]byte(r.key), entries)
}

// describes reports whether k still has a version that 'concord apply' recorded in one of the given entries. If so, nobody has changed
// k since.
func describes(entries []applyrecord.Entry, k *kv.KeyValue) bool {
	return slices.ContainsFunc(entries, func(e applyrecord.Entry) bool { return e.Version == applyrecord.VersionOf(k) })
}

// otherRecords lists the keys that 'concord apply' manages for other configurations. The lists are read from the store on first use.
type otherRecords struct {
	store  kv.KV
	except string // the key of the configuration's own record
	keys   map[string][]applyrecord.Entry
	denied bool // the caller has no permission for all records
}

// entries returns what other configurations have recorded about the key, one entry per configuration that tracks it.
func (o *otherRecords) entries(ctx context.Context, key string) ([]applyrecord.Entry, error) {
	if o.keys != nil {
		return o.keys[key], nil
	}
	o.keys = map[string][]applyrecord.Entry{}
	for _, scope := range applyrecord.Scopes(o.except[len(applyrecord.Prefix):]) {
		if err := o.read(ctx, scope); err == nil || kv.CodeOf(err) != kv.PermissionDenied {
			return o.keys[key], err
		}
		o.denied = true
	}
	return nil, nil
}

func (o *otherRecords) read(ctx context.Context, scope string) error {
	for page, err := range pager.Pages(ctx, o.store, pager.Prefix(scope)) {
		if err != nil {
			return fmt.Errorf("read the lists of keys that other configurations have created: %w", err)
		}
		for i := range page.KVs {
			if string(page.KVs[i].Key) == o.except {
				continue
			}
			keys, _ := applyrecord.Decode(&page.KVs[i]) // a configuration with an invalid record cannot prune
			for _, k := range keys {
				o.keys[string(k.Key)] = append(o.keys[string(k.Key)], k)
			}
		}
	}
	return nil
}
