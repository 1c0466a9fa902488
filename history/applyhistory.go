package history

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/concord-kv/concord/internal/layout/applyrecord"
	"github.com/concord-kv/concord/kv"
)

// recordUndo describes what the reverted changes have done to one record of 'concord apply'.
type recordUndo struct {
	key []byte
	// old contains the entries before these changes.
	old applyrecord.Entries
	// unwritten lists the keys whose entries have changed, but whose values need no write.
	unwritten []string
	// revertsContents is true if the undo reverts the last run of the configuration, which
	// determines the keys that it contains.
	revertsContents bool
	// incomplete is true if the history lacks a value of the record.
	incomplete bool
}

// target returns the revision before the first reverted change.
func (p *Plan) target() kv.Revision {
	if p.Request.To != 0 {
		return p.Request.To
	}
	return p.Request.Revisions[0] - 1
}

// readRecordUndos compares the current records with their history. The result is in key order.
func (p *Plan) readRecordUndos(ctx context.Context, current map[string]*kv.KeyValue) ([]*recordUndo, error) {
	old, unknown, err := p.permittedRecords(ctx, p.target())
	if err != nil {
		return nil, err
	}
	planned := map[string]bool{}
	for _, c := range p.Changes {
		planned[string(c.Key)] = true
	}
	for _, s := range p.Skipped {
		planned[string(s.Key)] = true
	}
	all := maps.Clone(current)
	maps.Copy(all, old)
	undos := []*recordUndo{}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if planned[name] {
			continue
		}
		u := &recordUndo{key: []byte(name)}
		u.old, _ = applyrecord.Decode(old[name]) // an invalid record has no entries
		now, _ := applyrecord.Decode(current[name])
		changed := slices.DeleteFunc(now.Differences(u.old), func(key string) bool { return !p.Request.selects(key) })
		switch {
		case len(changed) == 0:
		case p.Request.To == 0:
			if err := p.readRuns(ctx, u); err != nil {
				return nil, err
			}
		case unknown[name]:
			u.incomplete = true
		default:
			u.unwritten, u.revertsContents = changed, true
		}
		if modRevision(current[name]) > p.Request.Base { // a run after the plan is not reverted
			u.revertsContents = false
		}
		u.unwritten = slices.DeleteFunc(u.unwritten, func(key string) bool { return planned[key] || !p.Request.selects(key) })
		undos = append(undos, u)
	}
	return undos, nil
}

// readRuns fills u from the changes that the selected revisions have made to the record.
func (p *Plan) readRuns(ctx context.Context, u *recordUndo) error {
	revisions, superseded, err := p.findRuns(ctx, u.key)
	if err != nil || len(revisions) == 0 {
		return err
	}
	for page, err := range Pages(ctx, p.store, kv.HistoryQuery{Key: u.key, Series: keySeries, Revisions: revisions}) {
		if err != nil {
			return err
		}
		for _, record := range page.Records {
			for _, c := range record.Changes {
				u.addRun(c)
			}
		}
	}
	u.revertsContents = !superseded && !u.incomplete
	return nil
}

// addRun adds a change of the record that is older than those added before.
func (u *recordUndo) addRun(c kv.KeyChange) {
	if c.Omitted != 0 {
		u.incomplete = true
		return
	}
	before, _ := applyrecord.Decode(c.Prev) // an invalid record has no entries
	after, _ := applyrecord.Decode(c.New)
	for _, key := range before.Differences(after) {
		u.old.Take(key, before)
		u.unwritten = append(u.unwritten, key)
	}
}

// findRuns returns the revisions at which the selected changes have written a record. superseded is
// true if another change has written it too, and has not been reverted.
func (p *Plan) findRuns(ctx context.Context, key []byte) (revisions []kv.Revision, superseded bool, _ error) {
	r := &p.Request
	q := kv.HistoryQuery{Key: key, Series: keySeries, MinRevision: r.Revisions[0], MaxRevision: r.Base, NoChanges: true}
	reverted := map[kv.Revision]bool{}
	for page, err := range Pages(ctx, p.store, q) {
		if err != nil {
			return nil, false, err
		}
		for _, record := range page.Records {
			first := cmp.Or(record.Author.Continues, record.Revision) // an undo writes records last
			switch {
			case slices.Contains(r.Revisions, first), slices.Contains(r.Revisions, record.Revision):
				revisions = append(revisions, record.Revision)
			case reverted[first], reverted[record.Revision]:
			case record.Author.Reverts != 0:
				reverted[record.Author.Reverts] = true
			default:
				superseded = true
			}
		}
	}
	slices.Reverse(revisions)
	return revisions, superseded, nil
}

// maxRecordReads limits the number of prefixes that [Plan.permittedRecords] tries to read. Without
// it, a user who lacks permissions would cause many denied requests.
const maxRecordReads = 32

// permittedRecords returns the records at the revision rev that the caller may read, and the keys
// of those whose state is unknown.
func (p *Plan) permittedRecords(ctx context.Context, rev kv.Revision) (records map[string]*kv.KeyValue, unknown map[string]bool, _ error) {
	records, unknown = map[string]*kv.KeyValue{}, map[string]bool{}
	var failure error
	read := func(key, end []byte) (denied bool) {
		c := newCursor(p.store, key, end, rev)
		err := c.fill(ctx)
		for ; err == nil && c.key() != nil; err = c.fill(ctx) {
			name := string(c.key())
			k, omitted := c.take(c.key())
			records[name], unknown[name] = k, omitted != 0
		}
		if kv.CodeOf(err) == kv.PermissionDenied {
			return true
		}
		failure = cmp.Or(failure, err)
		return false
	}
	keys := []string{string(p.Request.Key)}
	for _, c := range p.Changes {
		keys = append(keys, string(c.Key))
	}
	denied := map[string]bool{}
	for _, key := range keys {
		for _, scope := range applyrecord.Scopes(key) {
			if _, tried := denied[scope]; !tried && len(denied) < maxRecordReads {
				denied[scope] = read([]byte(scope), kv.Prefix([]byte(scope)))
			}
			if !denied[scope] {
				break
			}
		}
	}
	for _, key := range p.changedRecords { // a name can be unrelated to the keys
		if _, found := records[string(key)]; !found {
			read(key, nil)
		}
	}
	return records, unknown, failure
}
