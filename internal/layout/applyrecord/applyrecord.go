// Package applyrecord defines how 'concord apply' records which keys belong to each applied
// configuration.
package applyrecord

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/concord-kv/concord/internal/text/deepjson"
	"github.com/concord-kv/concord/kv"
)

// Prefix is where 'concord apply' records which keys each configuration contains. The record of a
// configuration is stored at Prefix + its name.
const Prefix = kv.ReservedPrefix + "apply/"

// Scopes returns the prefixes to search to find out whether 'concord apply' manages a key. For
// "a/b/c", these are [Prefix], Prefix+"a/" and Prefix+"a/b/".
func Scopes(key string) []string {
	scopes := []string{Prefix}
	// Add a scope for each parent directory of the key. A caller without permission to read all of
	// Prefix may still be allowed to read these.
	for i := range len(key) {
		if key[i] == '/' && len(scopes) < 8 {
			scopes = append(scopes, Prefix+key[:i+1])
		}
	}
	return scopes
}

// Version contains the CreateRevision and ModRevision of a key. 'concord apply' stores a list with
// the Version of each key that it manages. In the stored list, 0 stands for the revision at which
// the list itself was written.
type Version struct {
	Created kv.Revision `json:"created,omitempty"`
	Changed kv.Revision `json:"changed,omitempty"`
}

// VersionOf returns the version of k. The argument k is nil for a key that does not exist.
func VersionOf(k *kv.KeyValue) Version {
	if k == nil {
		return Version{}
	}
	return Version{Created: k.CreateRevision, Changed: k.ModRevision}
}

// Entry describes one key of a configuration. It states two facts: whether the configuration
// contains the key, and which version of the key --prune may delete.
type Entry struct {
	Key []byte `json:"key"` // in base64, because keys can contain all bytes
	// Version is the version that --prune may delete. It is zero if Foreign is set.
	Version
	// PrefixBytes is the length of the prefix that 'concord apply' has put in front of this key, in
	// bytes. It is nil if the length is unknown.
	PrefixBytes *int `json:"prefix_bytes,omitempty"`
	// OtherPrefixes contains the lengths of further prefixes whose configurations have the same
	// name, and contain the key too.
	OtherPrefixes []int `json:"other_prefixes,omitempty"`
	// Released is true if the configuration does not contain the key. The entry only passes Version
	// on to the configurations that do.
	Released bool `json:"released,omitempty"`
	// Foreign is true if another client has created the key, so that no version may be deleted.
	Foreign bool `json:"-"`
}

// Equal reports whether two entries for the same key state the same facts.
func (e Entry) Equal(other Entry) bool {
	samePrefix := e.PrefixBytes == nil || other.PrefixBytes == nil || *e.PrefixBytes == *other.PrefixBytes
	sameContents := samePrefix && slices.Equal(e.OtherPrefixes, other.OtherPrefixes) && e.Released == other.Released
	return sameContents && e.Version == other.Version && e.Foreign == other.Foreign
}

// Restored returns e after an undo has written the version old of its key again, as the version
// now. A key that another client had created or changed stays protected from --prune.
func (e Entry) Restored(old, now Version) Entry {
	if e.Foreign || e.Created != old.Created {
		return e
	}
	e.Created = now.Created
	if e.Changed == old.Changed {
		e.Changed = now.Changed
	}
	return e
}

// Entries is the record of one configuration, by key.
type Entries map[string]Entry

// Contains reports whether the configuration contains the key.
func (r Entries) Contains(key string) bool {
	e, listed := r[key]
	return listed && !e.Released
}

// Differences returns the sorted keys whose entries differ between r and other.
func (r Entries) Differences(other Entries) (keys []string) {
	for key, e := range r { // the result is sorted
		same, listed := other[key]
		if !listed || !e.Equal(same) {
			keys = append(keys, key)
		}
	}
	for key := range other { // the result is sorted
		if _, listed := r[key]; !listed {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// Take sets the entry of the key to that in from, or removes it if from has none.
func (r Entries) Take(key string, from Entries) {
	if e, listed := from[key]; listed {
		r[key] = e
	} else {
		delete(r, key)
	}
}

// KeepContents makes r contain each key that other contains. It adds no version to prune.
func (r Entries) KeepContents(other Entries) {
	for key, kept := range other { // the order has no effect
		if kept.Released {
			continue
		}
		e, listed := r[key]
		kept.Version, kept.Foreign = e.Version, !listed || e.Foreign
		r[key] = kept
	}
}

// record is the stored format: JSON. Foreign keys have their own list, because versions up to 0.5.0
// can prune every key in Keys.
type record struct {
	Keys    []Entry `json:"keys"`
	Foreign []Entry `json:"foreign,omitempty"`
}

// Decode parses a stored record. If k is nil or invalid, the result is empty, but not nil.
func Decode(k *kv.KeyValue) (Entries, error) {
	entries := Entries{}
	if k == nil {
		return entries, nil
	}
	var stored record
	if err := deepjson.Unmarshal(k.Value, &stored); err != nil {
		return entries, fmt.Errorf("the key %s does not contain a valid list of the keys that 'concord apply' has created: %w", k.Key, err)
	}
	for _, e := range stored.Keys {
		e.Version = Version{Created: cmp.Or(e.Created, k.ModRevision), Changed: cmp.Or(e.Changed, k.ModRevision)}
		entries[string(e.Key)] = e
	}
	for _, e := range stored.Foreign {
		e.Version, e.Foreign = Version{}, true
		entries[string(e.Key)] = e
	}
	return entries, nil
}

// Op returns the operation that stores entries at key, or deletes key if entries is empty.
func Op(key []byte, entries Entries) kv.Op {
	if len(entries) == 0 {
		return kv.Op{Kind: kv.OpDelete, Key: key}
	}
	stored := record{Keys: []Entry{}}
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		e := entries[name]
		if e.Foreign {
			stored.Foreign = append(stored.Foreign, e)
		} else {
			stored.Keys = append(stored.Keys, e)
		}
	}
	value, err := json.Marshal(stored)
	if err != nil {
		panic(fmt.Sprintf("applyrecord: encode a record: %v", err)) // bytes and numbers have an encoding
	}
	return kv.Op{Kind: kv.OpPut, Key: key, Value: value}
}
