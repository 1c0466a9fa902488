// Package apply changes the keys of a store so that they are equal to a configuration. It makes all
// changes at one revision, and detects changes of other clients.
package apply

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/concord-kv/concord/internal/configfile"
	"github.com/concord-kv/concord/kv"
)

// Request describes a configuration and the keys to change.
type Request struct {
	// Prefix is added to the key of each entry.
	Prefix  string
	Entries []configfile.Entry
	// Name identifies the configuration. The list of the keys that the configuration has created is
	// stored under this name.
	Name string
	// Prune deletes the keys that an earlier configuration with this Name created and that are not in
	// Entries. A key is retained if another client has changed it since then.
	Prune bool
}

// Change is the change of one key.
type Change struct {
	Key string
	// Old and New are the values before and after the change. Old is nil only for a new key. New is
	// nil only for a deleted key.
	Old, New []byte
}

// Plan contains the changes that make the store equal to a configuration.
type Plan struct {
	Changes []Change
	// Unchanged is the number of keys that have the right value already.
	Unchanged int
	// Retained contains the keys that [Request.Prune] would delete, but that remain because another
	// client has changed them.
	Retained []string
	// NoRecord is true if the caller has no permission to read the stored list of created keys.
	NoRecord bool

	compare []kv.Compare
	ops     []kv.Op
}

// New compares the store with a configuration.
func New(ctx context.Context, s kv.KV, r Request) (*Plan, error) {
	keys := make([]string, len(r.Entries))
	for i := range r.Entries {
		keys[i] = r.Prefix + r.Entries[i].Key
		if strings.HasPrefix(keys[i], kv.ReservedPrefix) {
			return nil, kv.Errorf(kv.InvalidArgument, "%s: the key %q starts with %s, which is reserved for Concord", r.Entries[i].Source, keys[i], kv.ReservedPrefix)
		}
	}
	p := &Plan{}
	record, err := loadRecord(ctx, s, r.Name)
	if kv.CodeOf(err) == kv.PermissionDenied && err != nil && !r.Prune {
		p.NoRecord = true
	} else if err != nil {
		return nil, fmt.Errorf("read the list of keys that the configuration has created: %w", err)
	}
	current, err := kv.GetKeys(ctx, s, 0, keys...)
	if err != nil {
		return nil, err
	}
	wanted := make(map[string]bool, len(keys))
	for i, key := range keys {
		wanted[key] = true
		p.write(key, r.Entries[i].Value, current.KVs[i], record)
	}
	if r.Prune {
		if err := p.prune(ctx, s, wanted, record); err != nil {
			return nil, err
		}
	}
	if len(p.Changes) > 0 && !p.NoRecord {
		p.compare = append(p.compare, unchanged(record.key, record.revision))
		p.ops = append(p.ops, record.op()...)
	}
	return p, nil
}

// unchanged returns the condition that key has the modification revision rev (0: does not exist).
func unchanged(key string, rev kv.Revision) kv.Compare {
	return kv.Compare{Key: []byte(key), Target: kv.CompareMod, Relation: kv.Equal, Number: int64(rev)}
}

// write adds a put to the plan, unless the key already has this value. The parameter current is the
// key in the store, or nil if the key does not exist.
func (p *Plan) write(key string, value []byte, current *kv.KeyValue, record *record) {
	change := Change{Key: key, New: append([]byte{}, value...)}
	var rev kv.Revision
	if current != nil {
		if bytes.Equal(current.Value, value) {
			p.Unchanged++
			return
		}
		change.Old, rev = append([]byte{}, current.Value...), current.ModRevision
	}
	record.written(key, current)
	p.Changes = append(p.Changes, change)
	p.compare = append(p.compare, unchanged(key, rev))
	p.ops = append(p.ops, kv.Op{Kind: kv.OpPut, Key: []byte(key), Value: value})
}

// prune adds deletions to the plan for the keys that the configuration created but no longer has.
func (p *Plan) prune(ctx context.Context, s kv.KV, wanted map[string]bool, record *record) error {
	var keys []string
	for _, key := range record.sorted() {
		if !wanted[key] {
			keys = append(keys, key)
		}
	}
	current, err := kv.GetKeys(ctx, s, 0, keys...)
	if err != nil {
		return err
	}
	for i, key := range keys {
		found := current.KVs[i]
		switch {
		case found == nil: // another client has deleted it
			delete(record.keys, key)
		case record.keys[key] != versionOf(found):
			p.Retained = append(p.Retained, key)
		default:
			delete(record.keys, key)
			p.Changes = append(p.Changes, Change{Key: key, Old: append([]byte{}, found.Value...)})
			p.compare = append(p.compare, unchanged(key, found.ModRevision))
			p.ops = append(p.ops, kv.Op{Kind: kv.OpDelete, Key: []byte(key)})
		}
	}
	return nil
}

// ErrConflict means that another client has changed a key after [New] has read it. Nothing was written.
var ErrConflict = errors.New("another client has changed the key at the same time; nothing was written")

// Commit makes all changes at one revision, which it returns. If another client has changed one of the keys
// since [New], it changes nothing and returns an error that wraps [ErrConflict].
func (p *Plan) Commit(ctx context.Context, s kv.KV) (kv.Revision, error) {
	res, err := s.Txn(ctx, kv.Txn{Compare: p.compare, Success: p.ops})
	if err != nil || res.Succeeded {
		return res.Revision, err
	}
	keys := make([][]byte, len(p.compare))
	for i := range p.compare {
		keys[i] = p.compare[i].Key
	}
	current, err := kv.GetKeys(ctx, s, 0, keys...)
	if err != nil {
		return 0, err
	}
	for i, found := range current.KVs {
		if versionOf(found).Changed != kv.Revision(p.compare[i].Number) {
			return 0, fmt.Errorf("%s: %w", keys[i], ErrConflict)
		}
	}
	return 0, ErrConflict
}
