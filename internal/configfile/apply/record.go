package apply

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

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

// record lists the keys that a configuration has created. For each key, it contains the revisions
// that the key had after the configuration last wrote it.
type record struct {
	key      string
	revision kv.Revision // of the last change of the record; 0 if it does not exist
	keys     map[string]version
}

// storedRecord is the format of a record: JSON.
type storedRecord struct {
	Keys []storedKey `json:"keys"`
}

type storedKey struct {
	Key []byte `json:"key"` // in base64, because keys can contain all bytes
	version
}

// loadRecord reads the list of keys that the named configuration has created. The result is never
// nil: it is an empty list after an error, or if no list is stored.
func loadRecord(ctx context.Context, s kv.KV, name string) (*record, error) {
	r := &record{key: recordPrefix + name, keys: map[string]version{}}
	res, err := s.Range(ctx, kv.Range{Key: []byte(r.key)})
	if err != nil || len(res.KVs) == 0 {
		return r, err
	}
	r.revision = res.KVs[0].ModRevision
	var stored storedRecord
	if err := json.Unmarshal(res.KVs[0].Value, &stored); err != nil {
		return r, fmt.Errorf("the key %s does not contain a valid list of the keys that 'concord apply' has created: %w", r.key, err)
	}
	for _, k := range stored.Keys {
		r.keys[string(k.Key)] = version{Created: cmp.Or(k.Created, r.revision), Changed: cmp.Or(k.Changed, r.revision)}
	}
	return r, nil
}

// written updates the list of created keys when the plan writes a key. The parameter before is the
// previous state of the key, or nil for a new key. The list never contains a key that another
// client has created.
func (r *record) written(key string, before *kv.KeyValue) {
	switch {
	case before == nil:
		r.keys[key] = version{}
	case r.keys[key].Created == before.CreateRevision:
		r.keys[key] = version{Created: before.CreateRevision}
	default:
		delete(r.keys, key)
	}
}

func (r *record) sorted() []string { return slices.Sorted(maps.Keys(r.keys)) }

// op returns the operation that stores the list of created keys. If the list is empty, the
// operation deletes the stored list.
func (r *record) op() []kv.Op {
	if len(r.keys) == 0 {
		return []kv.Op{{Kind: kv.OpDelete, Key: []byte(r.key)}}
	}
	var stored storedRecord
	for _, key := range r.sorted() {
		stored.Keys = append(stored.Keys, storedKey{Key: []byte(key), version: r.keys[key]})
	}
	value, err := json.Marshal(stored)
	if err != nil {
		panic(fmt.Sprintf("apply: encode the record: %v", err)) // strings and numbers have an encoding
	}
	return []kv.Op{{Kind: kv.OpPut, Key: []byte(r.key), Value: value}}
}
