// Package applyrecord defines the records in which 'concord apply' lists the keys that a configuration owns.
package applyrecord

import (
	"cmp"
	"encoding/json"
	"fmt"

	"github.com/concord-kv/concord/kv"
)

// Prefix starts the key of each apply record. The rest of the key is the name of the configuration.
const Prefix = kv.ReservedPrefix + "apply/"

// Scopes returns the prefixes under which to search for the apply record that lists the given key. The first prefix covers all records.
// The others cover only the records whose names start with a parent path of the key. They are needed because a team often has permission
// to read only the records that are named after its own key prefix.
func Scopes(key string) []string {
	scopes := []string{Prefix}
	for i := range len(key) {
		if key[i] == '/' && len(scopes) < 8 {
			scopes = append(scopes, Prefix+key[:i+1])
		}
	}
	return scopes
}

// Version contains the create revision and the modification revision of a key. In a stored list of owned keys (an apply record), the value
// 0 stands for the revision at which the list itself was written.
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
	// PrefixBytes is the length of the key prefix under which the configuration was applied, in bytes. It is optional.
	PrefixBytes *int `json:"prefix_bytes,omitempty"`
	// Released is true if the key was removed from this configuration, but was not deleted because another configuration contained it too.
	// The entry then only proves that no other client has changed the key, so that the other configuration can delete the key later.
	Released bool `json:"released,omitempty"`
}

// record is the stored format: JSON.
type record struct {
	Keys []Entry `json:"keys"`
}

// Decode returns the entries of the list of owned keys that is stored in k. It replaces each revision 0 by the revision at which k was
// written.
func Decode(k *kv.KeyValue) ([]Entry, error) {
	var stored record
	if err := json.Unmarshal(k.Value, &stored); err != nil {
		return nil, fmt.Errorf("the key %s does not contain a valid list of the keys that 'concord apply' has created: %w", k.Key, err)
	}
	for i, e := range stored.Keys {
		stored.Keys[i].Version = Version{Created: cmp.Or(e.Created, k.ModRevision), Changed: cmp.Or(e.Changed, k.ModRevision)}
	}
	return stored.Keys, nil
}

// Op returns the operation that stores a record under key. Without entries, it deletes the record.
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
