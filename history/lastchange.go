package history

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/internal/layout/schemakey"
	"github.com/concord-kv/concord/kv"
)

// LastChangeError reports that a request to undo the caller's last change has failed, because it is
// not certain which change the caller means. The caller must specify the revisions instead.
type LastChangeError struct {
	// Revisions lists, in ascending order, the revisions of the change that the error is about.
	// There can be more than [MaxRevisions]. The list is empty if the change cannot be undone.
	Revisions []kv.Revision
	// Err has the message and the code.
	Err error
}

func (e *LastChangeError) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e *LastChangeError) Unwrap() error { return e.Err }

func inDoubt(revisions []kv.Revision, format string, args ...any) error {
	return &LastChangeError{revisions, kv.Errorf(kv.FailedPrecondition, format+"; nothing was written", args...)}
}

// ownChange is one change that the caller has made with a single command. It can consist of several
// transactions.
type ownChange struct {
	last      *kv.HistoryRecord
	revisions []kv.Revision
	keys      []kv.KeyChange
}

// lastChange searches the history backwards for the caller's newest change that has not been
// undone. Each undo cancels one earlier change. For example, after "A, B, C, undo, undo", the
// result is A.
type lastChange struct {
	empty Plan
	// open is a stack of the undo operations for which the search has not yet found the change that
	// they reverted.
	open []*ownChange
	// seen contains the first revision of each change that the search has already examined. A
	// change, such as an import, can span several revisions.
	seen map[kv.Revision]bool
	// undone lists the key changes that the caller has made by running undo, newest first. It
	// covers only the part of the history that has been searched so far.
	undone []kv.KeyChange
}

// forLastChange plans an undo of the caller's most recent change. It skips changes that were
// already undone.
func (p Plan) forLastChange(ctx context.Context) (*Plan, error) {
	l := lastChange{empty: p, seen: map[kv.Revision]bool{}}
	var gaps []kv.HistoryGap
	for page, err := range Pages(ctx, p.store, kv.HistoryQuery{Series: keySeries | kv.SeriesAdmin, Own: true, NoChanges: true, Limit: 20}) {
		if err != nil {
			return nil, err
		}
		gaps = addGaps(gaps, page.Gaps)
		for i := range page.Records {
			record := &page.Records[i]
			if err := checkGapsAfter(gaps, record.Revision); err != nil {
				return nil, err
			}
			if found, err := l.examine(ctx, record); err != nil {
				return nil, err
			} else if found != nil {
				if err := l.checkStillUndone(ctx); err != nil {
					return nil, err
				}
				return p.forRevisions(ctx, found...)
			}
		}
	}
	text := "the history contains no change of the caller that can be reverted"
	if len(gaps) > 0 {
		text += "; it lacks " + gaps[0].String()
	}
	return nil, &LastChangeError{Err: kv.Errorf(kv.NotFound, "%s", text)}
}

// checkGapsAfter returns an error if the history may lack a change of any kind after the revision
// rev.
func checkGapsAfter(gaps []kv.HistoryGap, rev kv.Revision) error {
	for _, g := range gaps {
		if max(g.From, g.To) > rev || g.Series == kv.SeriesAdmin && g.To == rev {
			return &LastChangeError{Err: gapError("the caller's last change is unknown, because the history lacks %v; nothing was written", g)}
		}
	}
	return nil
}

// examine processes one history record in the search for the caller's last change. It returns the
// revisions to revert, or nil if the search must continue with earlier records.
func (l *lastChange) examine(ctx context.Context, record *kv.HistoryRecord) ([]kv.Revision, error) {
	if a := record.Admin; a != nil && (a.Action == "schema override" || strings.HasSuffix(a.Details, schemakey.AuditNote)) {
		return nil, nil // skip this record: it only annotates a change of keys, which has its own record
	} else if a != nil {
		return nil, inDoubt(nil, "the caller's last change, %q, cannot be undone", strings.TrimSpace(a.Action+" "+a.Target))
	}
	first := cmp.Or(record.Author.Continues, record.Revision)
	if l.seen[first] {
		return nil, nil
	}
	l.seen[first] = true
	c, err := l.read(ctx, first, record)
	if err != nil {
		return nil, err
	}
	var undo *ownChange
	if n := len(l.open); n > 0 {
		switch undo = l.open[n-1]; {
		case slices.Contains(c.revisions, undo.last.Author.Reverts):
			l.open = l.open[:n-1]
			return nil, undo.checkReverts(c)
		case record.Author.Reverts == undo.last.Author.Reverts: // an earlier part of a resumed undo
			undo.keys, l.undone = append(undo.keys, c.keys...), append(l.undone, c.keys...)
			return nil, nil
		}
	}
	switch own, err := l.revertsOwnChange(ctx, record); {
	case err != nil:
		return nil, err
	case own:
		l.open, l.undone = append(l.open, c), append(l.undone, c.keys...)
		return nil, nil
	case len(l.seen) > 1 && !slices.ContainsFunc(c.keys, hasEffect):
		return nil, nil
	case undo != nil:
		return nil, inDoubt(undo.revisions, "revision %d is an undo, but not of the caller's change before it", undo.revisions[0])
	}
	return c.revisions, c.checkIntended()
}

// checkStillUndone returns an error if a key that the caller has reverted was changed again. It is
// then unclear what another undo should revert.
func (l *lastChange) checkStillUndone(ctx context.Context) error {
	var names [][]byte
	newest := map[string]*kv.KeyChange{}
	for i, k := range l.undone {
		if newest[string(k.Key)] == nil && !isRecord(k.Key) {
			newest[string(k.Key)], names = &l.undone[i], append(names, k.Key)
		}
	}
	current, err := l.empty.readKeys(ctx, l.empty.Request.Base, names)
	if err != nil {
		return err
	}
	for i, now := range current.KVs {
		if k := newest[string(names[i])]; modRevision(now) != modRevision(k.New) && (k.Omitted != 0 || !equal(now, k.New)) {
			return inDoubt(nil, "the caller's last change is an undo, and %.80q has changed since then", k.Key)
		}
	}
	return nil
}

func hasEffect(c kv.KeyChange) bool { return c.Omitted != 0 || !equal(c.Prev, c.New) }

// checkReverts checks that c is a complete undo of the given change. It returns an error if c has
// reverted only some of the keys.
func (c *ownChange) checkReverts(target *ownChange) error {
	written := map[string]bool{}
	for _, k := range c.keys {
		written[string(k.Key)] = true
	}
	for _, k := range target.keys {
		if !written[string(k.Key)] && hasEffect(k) && keyclass.OfChange(k.Prev, k.New) != kv.ClassInternal {
			return inDoubt(c.revisions, "revision %d has reverted only a part of revision %d", c.revisions[0], c.last.Author.Reverts)
		}
	}
	return nil
}

// checkIntended returns an error if c might not be the change that the user wants to undo. For
// example, c could be an automatic write to a lock, or a write by another anonymous client.
func (c *ownChange) checkIntended() error {
	rev, plain := c.revisions[len(c.revisions)-1], false
	for _, k := range c.keys {
		class := keyclass.OfChange(k.Prev, k.New)
		if coordinates(class) {
			return inDoubt(c.revisions, "the caller's last change, revision %d, concerns a %s", rev, class)
		}
		isApplied := schemakey.Is(k.Key) || changesOwnership(k)
		plain = plain || isApplied || class == "" && (k.Prev != nil && k.Prev.Lease == 0 || k.New != nil && k.New.Lease == 0)
	}
	switch {
	case !plain:
		return inDoubt(c.revisions, "the caller's last change, revision %d, concerns keys with a lease or below %s, "+
			"which a running client can own", rev, kv.ReservedPrefix)
	case isAnonymous(&c.last.Author):
		return inDoubt(c.revisions, "the caller has no user and no stated name, so revision %d can be the change of another client", rev)
	case !slices.ContainsFunc(c.keys, hasEffect):
		return inDoubt(nil, "the caller's last change, revision %d, has written the values that the keys already had", rev)
	}
	return nil
}

// isAnonymous reports whether a change was made by a network client that has neither logged in nor
// sent its name. Only the IP address identifies such a client, and many programs can share one
// address.
func isAnonymous(a *kv.Author) bool {
	remote := []string{kv.InterfaceGRPC, kv.InterfaceGateway, kv.InterfaceHTTP, kv.InterfaceConsole}
	return a.User == "" && a.Name == "" && slices.Contains(remote, a.Interface)
}

// read loads all transactions of one change that the caller has made, such as an import. The
// arguments identify the change's first and last transactions.
func (l *lastChange) read(ctx context.Context, first kv.Revision, last *kv.HistoryRecord) (*ownChange, error) {
	c := &ownChange{last: last, revisions: []kv.Revision{last.Revision}}
	if first < last.Revision {
		earlier, err := l.ownRecords(ctx, kv.HistoryQuery{MinRevision: first, MaxRevision: last.Revision - 1}, first)
		if err != nil {
			return nil, err
		}
		for i := range earlier {
			if r := &earlier[i]; r.Revision == first || r.Author.Continues == first {
				c.revisions = append(c.revisions, r.Revision)
			}
		}
		slices.Reverse(c.revisions)
	}
	if len(c.revisions) > MaxRevisions {
		return nil, inDoubt(c.revisions, "the caller's last change starts at revision %d, and has more than %d transactions", first, MaxRevisions)
	}
	p := l.empty
	p.Request.Revisions = c.revisions
	changes, err := p.readRecords(ctx)
	for _, k := range changes {
		c.keys = append(c.keys, k.KeyChange)
	}
	return c, err
}

func (l *lastChange) revertsOwnChange(ctx context.Context, record *kv.HistoryRecord) (bool, error) {
	target := record.Author.Reverts
	if target == 0 {
		return false, nil
	}
	found, err := l.ownRecords(ctx, kv.HistoryQuery{Revisions: []kv.Revision{target}}, target)
	return len(found) > 0, err
}

// ownRecords returns the history records that match q and describe the caller's own changes. The
// last argument must be the lowest revision that q selects.
func (l *lastChange) ownRecords(ctx context.Context, q kv.HistoryQuery, first kv.Revision) (all []kv.HistoryRecord, _ error) {
	q.Series, q.Own, q.NoChanges, q.Limit = keySeries, true, true, kv.MaxHistoryLimit
	for page, err := range Pages(ctx, l.empty.store, q) {
		if err := cmp.Or(err, checkGapsAfter(page.Gaps, first-1)); err != nil {
			return nil, err
		}
		all = append(all, page.Records...)
	}
	return all, nil
}
