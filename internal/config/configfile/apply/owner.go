package apply

import (
	"bytes"
	"context"
	"maps"
	"slices"

	"github.com/concord-kv/concord/internal/layout/applyrecord"
	"github.com/concord-kv/concord/kv"
)

// The record of a configuration lists every key that it contains. A prune deletes a dropped key if
// no other configuration contains it, and a record has its current version.

// write plans a key of the configuration. current is nil if the key does not exist.
func (p *Plan) write(ctx context.Context, key string, value []byte, current *kv.KeyValue) error {
	recorded, err := p.isRecorded(ctx, key, current)
	if err != nil {
		return err
	}
	listed, version := p.record.keys[key], applyrecord.VersionOf(current)
	stillListed := !listed.Released && listed.Created == version.Created
	owned := current == nil || stillListed
	joins := recorded && !owned
	adopts := p.adopt && current != nil && !joins && listed.Version != version
	if adopts {
		p.Adopted = append(p.Adopted, key)
	}

	change := Change{Key: key, New: append([]byte{}, value...)}
	if current != nil {
		change.Old, change.Temporary = append([]byte{}, current.Value...), current.Lease != 0 || current.Expires != 0
	}
	differs := current == nil || change.Temporary || !bytes.Equal(current.Value, value)
	if differs {
		p.Changes = append(p.Changes, change)
	} else {
		p.Unchanged++
	}
	if joins && !differs {
		p.Shared = append(p.Shared, key)
	}
	writes := differs || joins
	if writes {
		p.ops = append(p.ops, kv.Op{Kind: kv.OpPut, Key: []byte(key), Value: value})
	}
	if writes || adopts {
		p.compare = append(p.compare, unchanged(key, version.Changed))
	} else {
		p.read = append(p.read, unchanged(key, version.Changed))
	}

	var entry applyrecord.Entry
	switch {
	case !owned && !joins && !adopts:
		entry.Foreign = true
	case writes:
		entry.Version = nextVersion(current)
	case recorded && !adopts: // a repeated run writes nothing, also if it shares the key
		entry.Version = listed.Version
	default:
		entry.Version = version
	}
	p.record.set(key, entry)
	return nil
}

// isRecorded reports whether any configuration has recorded the version k of a key. k can be nil.
func (p *Plan) isRecorded(ctx context.Context, key string, k *kv.KeyValue) (bool, error) {
	if k == nil || p.NoRecord {
		return false, nil
	}
	if p.record.stored[key].Version == applyrecord.VersionOf(k) {
		return true, nil
	}
	others, err := p.others.entries(ctx, key)
	return describes(others, k), err
}

// prune plans the keys that the record lists, but the configuration no longer contains.
func (p *Plan) prune(ctx context.Context, s kv.KV, wanted map[string]bool) error {
	keys := slices.Sorted(maps.Keys(p.record.keys))
	keys = slices.DeleteFunc(keys, func(key string) bool { return wanted[key] || !p.record.hasPrefix(key) })
	current, err := kv.GetKeys(ctx, s, 0, keys...)
	if err != nil {
		return err
	}
	writes := len(p.ops)
	for i, key := range keys {
		if err := p.drop(ctx, key, current.KVs[i]); err != nil {
			return err
		}
	}
	usesOthers := len(p.ops) > writes || len(p.Released) > 0
	if usesOthers && p.others.scope != "" {
		// Another configuration can add or drop one of these keys without writing it.
		scope := []byte(p.others.scope)
		p.records = append(p.records, kv.Compare{
			Key: scope, End: kv.Prefix(scope), Target: kv.CompareMod, Relation: kv.Less, Number: int64(p.others.revision) + 1,
		})
	}
	return nil
}

// drop removes a key from the configuration. current is nil if the key does not exist.
func (p *Plan) drop(ctx context.Context, key string, current *kv.KeyValue) error {
	own := p.record.keys[key]
	sizes := p.record.otherPrefixes(key)
	if len(sizes) > 0 {
		own.PrefixBytes, own.OtherPrefixes = &sizes[0], sizes[1:]
		p.record.keys[key] = own
		p.Released = append(p.Released, key)
		return nil
	}
	hasVersion := current != nil && own.Version == applyrecord.VersionOf(current)
	if own.Released && hasVersion { // the configuration that contains the key deletes it
		return nil
	}
	delete(p.record.keys, key)
	if own.Released || current == nil {
		return nil
	}
	others, err := p.others.entries(ctx, key)
	switch {
	case err != nil:
		return err
	case slices.ContainsFunc(others, func(e applyrecord.Entry) bool { return !e.Released }):
		p.Released = append(p.Released, key)
		if hasVersion {
			own.Released = true
			p.record.keys[key] = own
		}
	case hasVersion || describes(others, current):
		p.NoOtherRecords, p.before[key] = p.others.denied, current
		p.Changes = append(p.Changes, Change{Key: key, Old: append([]byte{}, current.Value...)})
		p.compare = append(p.compare, unchanged(key, current.ModRevision))
		p.ops = append(p.ops, kv.Op{Kind: kv.OpDelete, Key: []byte(key)})
	case !own.Foreign:
		p.Retained = append(p.Retained, key)
		p.record.keys[key] = own // each run reports the key, until someone deletes or adopts it
	}
	return nil
}
