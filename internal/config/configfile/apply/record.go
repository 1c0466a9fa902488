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

// record lists the keys that one configuration contains.
type record struct {
	key      string
	revision kv.Revision // of the last change of the record; 0 if it does not exist
	// stored contains the entries at that revision, and keys the planned ones.
	stored, keys applyrecord.Entries
	// prefix is that of the current [Request]. Earlier requests can have used other prefixes.
	prefix string
}

// loadRecord reads the record of the named configuration. The result is never nil: it is an empty
// record after an error, or if none is stored.
func loadRecord(ctx context.Context, s kv.KV, name, prefix string) (*record, error) {
	r := &record{key: applyrecord.Prefix + name, keys: applyrecord.Entries{}, prefix: prefix}
	res, err := s.Range(ctx, kv.Range{Key: []byte(r.key)})
	if err != nil || len(res.KVs) == 0 {
		return r, err
	}
	r.revision = res.KVs[0].ModRevision
	r.stored, err = applyrecord.Decode(&res.KVs[0])
	r.keys = maps.Clone(r.stored)
	return r, err
}

// lastDeletions returns the keys under r.prefix that the last change of the record has deleted.
func (r *record) lastDeletions(ctx context.Context, s kv.KV) (deleted []string, _ error) {
	res, err := s.Range(ctx, kv.Range{Key: []byte(r.key), Revision: r.revision - 1})
	if err != nil || len(res.KVs) == 0 {
		return nil, err
	}
	previous, _ := applyrecord.Decode(&res.KVs[0]) // an invalid record has permitted no deletion
	dropped := slices.DeleteFunc(slices.Sorted(maps.Keys(previous)), func(key string) bool {
		_, isListed := r.stored[key]
		return isListed || !strings.HasPrefix(key, r.prefix)
	})
	if len(dropped) == 0 {
		return nil, nil
	}
	before, err := kv.GetKeys(ctx, s, r.revision-1, dropped...)
	if err != nil {
		return nil, err
	}
	after, err := kv.GetKeys(ctx, s, r.revision, dropped...)
	if err != nil {
		return nil, err
	}
	for i, key := range dropped {
		if before.KVs[i] != nil && after.KVs[i] == nil {
			deleted = append(deleted, key)
		}
	}
	return deleted, nil
}

// hasPrefix reports whether 'concord apply' wrote the key with exactly the prefix r.prefix. For
// example, a key written with the prefix "app/db/" does not belong to "app/".
func (r *record) hasPrefix(key string) bool {
	size := r.keys[key].PrefixBytes
	// size is the length of the prefix with which the key was written, or nil if that was not
	// recorded.
	sameSize := size == nil || *size == len(r.prefix) || slices.Contains(r.keys[key].OtherPrefixes, len(r.prefix))
	return strings.HasPrefix(key, r.prefix) && sameSize
}

// set records e as the entry of a key with the current prefix.
func (r *record) set(key string, e applyrecord.Entry) {
	sizes := append(r.otherPrefixes(key), len(r.prefix))
	slices.Sort(sizes) // so that alternating runs of two prefixes leave the record unchanged
	e.Key, e.PrefixBytes, e.OtherPrefixes = []byte(key), &sizes[0], sizes[1:]
	r.keys[key] = e
}

// otherPrefixes returns the lengths of the other prefixes with which r contains the key.
func (r *record) otherPrefixes(key string) []int {
	e := r.keys[key]
	sizes := slices.Clone(e.OtherPrefixes)
	if e.PrefixBytes != nil && !e.Released {
		sizes = slices.Insert(sizes, 0, *e.PrefixBytes)
	}
	return slices.DeleteFunc(sizes, func(size int) bool { return size == len(r.prefix) })
}

// changes returns the keys whose entries the plan changes.
func (r *record) changes() []string { return r.keys.Differences(r.stored) }

// recordsVersion reports whether the plan adds or changes an entry that lets --prune delete a key.
func (r *record) recordsVersion() bool {
	return slices.ContainsFunc(r.changes(), func(key string) bool {
		e, listed := r.keys[key]
		return listed && !e.Foreign
	})
}

func (r *record) op() kv.Op { return applyrecord.Op([]byte(r.key), r.keys) }

// nextVersion returns the version of k after a put in the transaction that also writes the record.
// k is nil for a new key.
func nextVersion(k *kv.KeyValue) applyrecord.Version {
	return applyrecord.Version{Created: applyrecord.VersionOf(k).Created}
}

// describes reports whether k still has a version that 'concord apply' recorded in one of the given
// entries. If so, nobody has changed k since.
func describes(entries []applyrecord.Entry, k *kv.KeyValue) bool {
	return slices.ContainsFunc(entries, func(e applyrecord.Entry) bool { return e.Version == applyrecord.VersionOf(k) })
}

// otherRecords lists the keys that 'concord apply' manages for other configurations. The lists are
// read from the store on first use.
type otherRecords struct {
	store    kv.KV
	except   string // the key of the configuration's own record
	keys     map[string][]applyrecord.Entry
	scope    string      // the prefix of the records that were read, or ""
	revision kv.Revision // at which they were read
	denied   bool        // the caller has no permission for all records
}

// entries returns what other configurations have recorded about the key, one entry per
// configuration that tracks it.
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
		o.scope, o.revision = scope, page.Revision
		for i := range page.KVs {
			if string(page.KVs[i].Key) == o.except {
				continue
			}
			keys, _ := applyrecord.Decode(&page.KVs[i]) // a configuration with an invalid record cannot prune
			for key, e := range keys {                  // the order has no effect
				o.keys[key] = append(o.keys[key], e)
			}
		}
	}
	return nil
}
