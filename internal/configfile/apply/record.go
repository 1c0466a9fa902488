package apply

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/pager"
	"github.com/concord-kv/concord/kv"
)

// recordPrefix is the start of the keys of the records. The name of the configuration follows.
const recordPrefix = kv.ReservedPrefix + "apply/"

// version contains the create revision and the modification revision of a key. In a stored
// [record], the value 0 stands for the revision at which that record was written.
type version struct {
	Created kv.Revision `json:"created,omitempty"`
	Changed kv.Revision `json:"changed,omitempty"`
}

func versionOf(k *kv.KeyValue) version {
	if k == nil {
		return version{}
	}
	return version{Created: k.CreateRevision, Changed: k.ModRevision}
}

// record lists the keys that a configuration has created, or has adopted from another configuration.
type record struct {
	key      string
	revision kv.Revision // of the last change of the record; 0 if it does not exist
	keys     map[string]entry
	// prefix is the prefix of the current request. Requests with different prefixes can share a record.
	prefix string
	// moved is true if a key has moved to another configuration or prefix, so the record must be written.
	moved bool
}

// entry describes a key after the configuration last wrote it.
type entry struct {
	version
	// PrefixBytes is the length of the request's prefix at the start of the key. It is optional.
	PrefixBytes *int `json:"prefix_bytes,omitempty"`
}

// storedRecord is the format of a record: JSON.
type storedRecord struct {
	Keys []storedKey `json:"keys"`
}

type storedKey struct {
	Key []byte `json:"key"` // in base64, because keys can contain all bytes
	entry
}

// loadRecord reads the list of keys that the named configuration has created. The result is never
// nil: it is an empty list after an error, or if no list is stored.
func loadRecord(ctx context.Context, s kv.KV, name, prefix string) (*record, error) {
	r := &record{key: recordPrefix + name, keys: map[string]entry{}, prefix: prefix}
	res, err := s.Range(ctx, kv.Range{Key: []byte(r.key)})
	if err != nil || len(res.KVs) == 0 {
		return r, err
	}
	r.revision = res.KVs[0].ModRevision
	keys, err := decodeRecord(&res.KVs[0])
	for _, k := range keys {
		r.keys[string(k.Key)] = k.entry
	}
	return r, err
}

func decodeRecord(k *kv.KeyValue) ([]storedKey, error) {
	var stored storedRecord
	if err := json.Unmarshal(k.Value, &stored); err != nil {
		return nil, fmt.Errorf("the key %s does not contain a valid list of the keys that 'concord apply' has created: %w", k.Key, err)
	}
	for i, key := range stored.Keys {
		stored.Keys[i].version = version{Created: cmp.Or(key.Created, k.ModRevision), Changed: cmp.Or(key.Changed, k.ModRevision)}
	}
	return stored.Keys, nil
}

// hasPrefix reports whether a listed key belongs to the prefix of the current request.
func (r *record) hasPrefix(key string) bool {
	size := r.keys[key].PrefixBytes
	return strings.HasPrefix(key, r.prefix) && (size == nil || *size == len(r.prefix))
}

// claim reports whether the record lists an existing key of the current request. If so, claim assigns the key
// to the prefix of the request.
func (r *record) claim(key string, current *kv.KeyValue) bool {
	e := r.keys[key]
	if e.Created != current.CreateRevision {
		return false
	}
	r.moved = r.moved || !r.hasPrefix(key)
	r.keys[key] = entry{e.version, new(len(r.prefix))}
	return true
}

// written updates the list when the plan writes a key. The parameter before is the previous state of the
// key, or nil for a new key. The list contains only the keys that the configuration owns.
func (r *record) written(key string, before *kv.KeyValue, owned bool) {
	if owned {
		r.keys[key] = entry{version{Created: versionOf(before).Created}, new(len(r.prefix))}
	} else {
		delete(r.keys, key)
	}
}

func (r *record) sorted() []string { return slices.Sorted(maps.Keys(r.keys)) }

// op returns the operation that stores the list of created keys. If the list is empty, the
// operation deletes the stored list.
func (r *record) op() kv.Op {
	if len(r.keys) == 0 {
		return kv.Op{Kind: kv.OpDelete, Key: []byte(r.key)}
	}
	var stored storedRecord
	for _, key := range r.sorted() {
		stored.Keys = append(stored.Keys, storedKey{Key: []byte(key), entry: r.keys[key]})
	}
	value, err := json.Marshal(stored)
	if err != nil {
		panic(fmt.Sprintf("apply: encode the record: %v", err)) // strings and numbers have an encoding
	}
	return kv.Op{Kind: kv.OpPut, Key: []byte(r.key), Value: value}
}

// otherRecords reads the records of all other configurations when they are first needed.
type otherRecords struct {
	store  kv.KV
	except string // the key of the configuration's own record
	keys   map[string][]version
	denied bool // the caller has no permission for all records
}

// versions returns the version of key in each record that lists it.
func (o *otherRecords) versions(ctx context.Context, key string) ([]version, error) {
	if o.keys != nil {
		return o.keys[key], nil
	}
	o.keys = map[string][]version{}
	for page, err := range pager.Pages(ctx, o.store, pager.Prefix(recordPrefix)) {
		o.denied = err != nil && kv.CodeOf(err) == kv.PermissionDenied
		if err != nil && !o.denied {
			return nil, fmt.Errorf("read the lists of keys that other configurations have created: %w", err)
		}
		for i := range page.KVs {
			if string(page.KVs[i].Key) == o.except {
				continue
			}
			keys, _ := decodeRecord(&page.KVs[i]) // a configuration with an invalid record cannot prune
			for _, k := range keys {
				o.keys[string(k.Key)] = append(o.keys[string(k.Key)], k.version)
			}
		}
	}
	return o.keys[key], nil
}
