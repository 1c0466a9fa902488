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

// record lists the keys that a configuration has created, or has adopted from another configuration.
type record struct {
	key      string
	revision kv.Revision // of the last change of the record; 0 if it does not exist
	keys     map[string]applyrecord.Entry
	// prefix is the key prefix of the current [Request]. Requests with the same Name but different prefixes share one list of owned keys.
	prefix string
	// moved is true if a key now belongs to another configuration or prefix. The list of owned keys must then be stored again.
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

// hasPrefix reports whether a key from the list of owned keys belongs to the key prefix of the current [Request].
func (r *record) hasPrefix(key string) bool {
	size := r.keys[key].PrefixBytes
	return strings.HasPrefix(key, r.prefix) && (size == nil || *size == len(r.prefix))
}

// claim reports whether key is in the list of owned keys, and has not been deleted and created again since it was listed. If so, claim also
// notes in the list that the key belongs to the prefix of the current [Request].
func (r *record) claim(key string, current *kv.KeyValue) bool {
	e := r.keys[key]
	if e.Created != current.CreateRevision {
		return false
	}
	r.moved = r.moved || !r.hasPrefix(key)
	r.keys[key] = applyrecord.Entry{Key: e.Key, Version: e.Version, PrefixBytes: new(len(r.prefix))}
	return true
}

// written updates the list of the keys that the configuration owns, when the plan writes a key. It adds the key if owned is true, and
// otherwise removes it. The parameter before is the previous state of the key, or nil for a new key.
func (r *record) written(key string, before *kv.KeyValue, owned bool) {
	if owned {
		created := applyrecord.Version{Created: applyrecord.VersionOf(before).Created}
		r.keys[key] = applyrecord.Entry{Key: []byte(key), Version: created, PrefixBytes: new(len(r.prefix))}
	} else {
		delete(r.keys, key)
	}
}

// adopt adds an existing key to the list of owned keys, for the case that the plan does not write this key.
func (r *record) adopt(k *kv.KeyValue) {
	r.keys[string(k.Key)] = applyrecord.Entry{Key: k.Key, Version: applyrecord.VersionOf(k), PrefixBytes: new(len(r.prefix))}
	r.moved = true
}

func (r *record) sorted() []string { return slices.Sorted(maps.Keys(r.keys)) }

// op returns the operation that stores the list of created keys. If the list is empty, the
// operation deletes the stored list.
func (r *record) op() kv.Op {
	var entries []applyrecord.Entry
	for _, key := range r.sorted() {
		entries = append(entries, r.keys[key])
	}
	return applyrecord.Op([]byte(r.key), entries)
}

// describes reports whether one of the entries contains the current create and modification revisions of the key k. If so, the key has not
// changed since the configuration of that entry wrote it.
func describes(entries []applyrecord.Entry, k *kv.KeyValue) bool {
	return slices.ContainsFunc(entries, func(e applyrecord.Entry) bool { return e.Version == applyrecord.VersionOf(k) })
}

// otherRecords contains the lists of the keys that the other configurations own. It reads these lists from the store when they are first
// needed.
type otherRecords struct {
	store  kv.KV
	except string // the key of the configuration's own record
	keys   map[string][]applyrecord.Entry
	denied bool // the caller has no permission for all records
}

// entries returns the entries for key from the other configurations' lists of owned keys.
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
