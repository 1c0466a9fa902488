package history

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/layout/applyrecord"
	"github.com/concord-kv/concord/kv"
)

// 'concord apply' stores a record that lists the keys which a configuration owns, each with its revisions. An undo gives these
// keys new revisions, so it cannot simply restore the old value of the record.

func isRecord(key []byte) bool { return bytes.HasPrefix(key, []byte(applyrecord.Prefix)) }

// resolveRecord returns the old key-value pair k in a form that an undo can write back. Only the metadata keys of 'concord apply' need
// a conversion.
func resolveRecord(k *kv.KeyValue) *kv.KeyValue {
	if k == nil || !isRecord(k.Key) {
		return k
	}
	// The value of k lists keys and their revisions, and uses 0 as shorthand for k.ModRevision. Writing k back changes its ModRevision,
	// so decode and re-encode the list to replace each 0 with the actual revision.
	entries, err := applyrecord.Decode(k)
	if err != nil || len(entries) == 0 {
		return k
	}
	resolved := *k
	resolved.Value = applyrecord.Op(k.Key, entries).Value
	return &resolved
}

// updateRecords runs after an undo, and updates the lists in which 'concord apply' tracks its keys. rev is the revision of the undo.
//
// The update uses separate transactions, because many users lack permission to write these lists.
func (p *Plan) updateRecords(ctx context.Context, written []Change, rev kv.Revision) error {
	past := p.Request.To
	if past == 0 {
		past = p.Request.Revisions[0] - 1
	}
	current, err := p.permittedRecords(ctx, 0)
	if err == nil && p.oldRecords == nil {
		p.oldRecords, err = p.permittedRecords(ctx, past)
	}
	if err != nil {
		return fmt.Errorf("read the records of apply: %w", err)
	}
	all := maps.Clone(current)
	maps.Copy(all, p.oldRecords)
	for _, key := range slices.Sorted(maps.Keys(all)) {
		record := &Change{[]byte(key), p.oldRecords[key], current[key]}
		entries, changed := restoredEntries(record, written, rev)
		if !changed {
			continue
		}
		res, err := p.store.Txn(ctx, kv.Txn{
			Compare: []kv.Compare{unchanged(record.Key, modRevision(record.New))}, Success: []kv.Op{applyrecord.Op(record.Key, entries)},
		})
		if err == nil && !res.Succeeded {
			err = ErrConflict
		}
		if err != nil {
			return fmt.Errorf("update %s: %w", quote(record.Key), err)
		}
	}
	return nil
}

// permittedRecords reads the lists in which 'concord apply' tracks the keys that it owns. It skips lists for which the caller has no
// read permission.
func (p *Plan) permittedRecords(ctx context.Context, rev kv.Revision) (map[string]*kv.KeyValue, error) {
	records, denied := map[string]*kv.KeyValue{}, map[string]bool{}
	for _, c := range p.Changes {
		for _, name := range applyrecord.Scopes(string(c.Key)) {
			if _, tried := denied[name]; !tried && len(denied) < maxRecordReads {
				found, err := readApplyRecords(ctx, p.store, name, rev)
				denied[name] = err != nil
				if err != nil && kv.CodeOf(err) != kv.PermissionDenied {
					return nil, err
				}
				maps.Copy(records, found)
			}
			if !denied[name] {
				break
			}
		}
	}
	return records, nil
}

// maxRecordReads limits the number of key prefixes that one call of [Plan.permittedRecords] tries to read. Without it, a user who lacks
// permissions would cause many denied requests.
const maxRecordReads = 32

func readApplyRecords(ctx context.Context, s Store, name string, rev kv.Revision) (map[string]*kv.KeyValue, error) {
	r, records := pager.Prefix(name), map[string]*kv.KeyValue{}
	for c := newCursor(s, r.Key, r.End, rev); ; {
		if err := c.fill(ctx); err != nil {
			return nil, err
		}
		key := c.key()
		if key == nil {
			return records, nil
		}
		records[string(key)], _ = c.take(key) // an unknown record owns no keys
	}
}

// restoredEntries returns the list of keys that 'concord apply' manages after an undo. record.Old must hold the list from before the
// undone change, and record.New the current list.
func restoredEntries(record *Change, written []Change, rev kv.Revision) (entries []applyrecord.Entry, changed bool) {
	find := func(key []byte) *Change {
		if i, ok := slices.BinarySearchFunc(written, key, func(c Change, key []byte) int { return bytes.Compare(c.Key, key) }); ok {
			return &written[i]
		}
		return nil
	}
	current, err := decodeRecord(record.New)
	if err != nil {
		return nil, false
	}
	// Remove the keys that the undo has written from the current list of managed keys. The loop below adds back those that were managed
	// before the undone change.
	entries = slices.DeleteFunc(current, func(e applyrecord.Entry) bool { return find(e.Key) != nil })
	changed = len(entries) < len(current)
	old, _ := decodeRecord(record.Old) // an invalid record owns no keys
	for _, e := range old {
		c := find(e.Key)
		if c == nil || c.New == nil || e.Created != c.New.CreateRevision {
			continue
		}
		if e.Changed == c.New.ModRevision { // false if another client had changed the key after the apply
			e.Changed = rev
		}
		e.Created = rev
		if c.Old != nil {
			e.Created = c.Old.CreateRevision
		}
		entries, changed = append(entries, e), true
	}
	slices.SortFunc(entries, func(a, b applyrecord.Entry) int { return bytes.Compare(a.Key, b.Key) })
	return entries, changed
}

func decodeRecord(k *kv.KeyValue) ([]applyrecord.Entry, error) {
	if k == nil {
		return nil, nil
	}
	return applyrecord.Decode(k)
}
