// Package applyrecord defines how 'concord apply' records which keys belong to each applied configuration.
package applyrecord

import (
	"cmp"
	"encoding/json"
	"fmt"

	"github.com/concord-kv/concord/kv"
)

// Prefix is where 'concord apply' records which keys each configuration owns. The record of a configuration is stored at Prefix + its
// name.
const Prefix = kv.ReservedPrefix + "apply/"

// Scopes returns the prefixes to search to find out whether 'concord apply' manages a key. For "a/b/c", these are [Prefix], Prefix+"a/"
// and Prefix+"a/b/".
func Scopes(key string) []string {
	scopes := []string{Prefix}
	// Add a scope for each parent directory of the key. A caller without permission to read all of Prefix may still be allowed to read
	// these.
	for i := range len(key) {
		if key[i] == '/' && len(scopes) < 8 {
			scopes = append(scopes, Prefix+key[:i+1])
		}
	}
	return scopes
}

// Version contains the CreateRevision and ModRevision of a key. 'concord apply' stores a list with the Version of each key that it
// manages. In the stored list, 0 stands for the revision at which the list itself was written.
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

// Entry describes one key that a configuration owns, as it was after 'concord apply' last wrote it.
type Entry struct {
	Key []byte `json:"key"` // in base64, because keys can contain all bytes
	Version
	// PrefixBytes is the length of the prefix that 'concord apply' has put in front of this key, in bytes. It is nil if the length is
	// unknown.
	PrefixBytes *int `json:"prefix_bytes,omitempty"`
	// Released is true if the key was dropped from this configuration, but another configuration still uses it. The entry is kept so
	// that a later deletion can check whether someone has edited the key.
	Released bool `json:"released,omitempty"`
}

// record is the stored format: JSON.
type record struct {
	Keys []Entry `json:"keys"`
}

// Decode parses the stored list of the keys that 'concord apply' manages for one configuration.
func Decode(k *kv.KeyValue) ([]Entry, error) {
	var stored record
	if err := json.Unmarshal(k.Value, &stored); err != nil {
		return nil, fmt.Errorf("the key %s does not contain a valid list of the keys that 'concord apply' has created: %w", k.Key, err)
	}
	for i, e := range stored.Keys {
		// In the stored JSON, a revision of 0 stands for k.ModRevision, the revision at which that JSON was written.
		stored.Keys[i].Version = Version{Created: cmp.Or(e.Created, k.ModRevision), Changed: cmp.Or(e.Changed, k.ModRevision)}
	}
	return stored.Keys, nil
}

// Op returns the operation that records which keys a configuration of 'concord apply' owns. The operation stores entries as JSON at
// key, or deletes key if entries is empty.
func Op(key []byte, entries []Entry) kv.Op {
	if len(entries) == 0 {
		return kv.Op{Kind: kv.OpDelete, Key: key}
	}
	value, err := json.Marshal(record{entries})
	if err != nil {
		panic(fmt.Sprintf("applyrecord: encode a record: %v", err)) // bytes and numbers have an encoding
	}
	return kv.Op{Kind: kv.OpPut, Key: key, Value: value}
}
