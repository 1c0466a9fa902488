package history

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// lastChange searches the caller's records, newest first, for the change that an undo without arguments reverts.
type lastChange struct {
	empty  Plan
	series kv.Series
	// reverted contains the revisions that the caller has reverted. revertedUndos contains the first revision of each
	// change in several transactions that the caller has reverted.
	reverted, revertedUndos map[kv.Revision]bool
	// newest is true until the search has passed a change.
	newest bool
}

// forLastChange returns the plan for the newest change of the caller that is not reverted yet.
func (p Plan) forLastChange(ctx context.Context) (*Plan, error) {
	return p.findLastChange(ctx, keySeries, true)
}

func (p Plan) findLastChange(ctx context.Context, series kv.Series, newest bool) (*Plan, error) {
	return (&lastChange{p, series, map[kv.Revision]bool{}, map[kv.Revision]bool{}, newest}).find(ctx)
}

const specifyRevision = "to revert a change, specify its revision; 'concord history' lists the changes"

func (l *lastChange) find(ctx context.Context) (*Plan, error) {
	var gaps []kv.HistoryGap
	for page, err := range Pages(ctx, l.empty.store, kv.HistoryQuery{Series: l.series, Own: true, NoChanges: true, Limit: 20}) {
		if err != nil {
			return nil, err
		}
		gaps = addGaps(gaps, page.Gaps)
		for i := range page.Records {
			record := &page.Records[i]
			newer := slices.DeleteFunc(slices.Clone(gaps), func(g kv.HistoryGap) bool { return max(g.From, g.To) <= record.Revision })
			if gap := mainGap(newer); gap != nil {
				err := gapError("the caller's last change is unknown, because the history lacks %v; nothing was written", gap)
				return nil, kv.WithNextStep(err, specifyRevision)
			}
			if l.reverted[record.Revision] || l.revertedUndos[record.Author.Continues] {
				continue
			}
			plan, err := l.examine(ctx, record)
			if plan != nil {
				plan.Gaps = newer // they can hide a later change of a key with a lease or TTL
			}
			if plan != nil || err != nil {
				return plan, err
			}
		}
	}
	text := "the history contains no change of the caller that can be reverted"
	if gap := mainGap(gaps); gap != nil {
		text += "; it lacks " + gap.String()
	}
	return nil, kv.WithNextStep(kv.Errorf(kv.NotFound, "%s", text), specifyRevision)
}

// examine returns the plan for a record of the caller, or nil if the search continues with earlier records.
func (l *lastChange) examine(ctx context.Context, record *kv.HistoryRecord) (*Plan, error) {
	kind, err := l.kindOf(ctx, record)
	if err != nil || kind == recordUpdate {
		return nil, err
	}
	newest := l.newest
	l.newest = false
	target, err := revertedRecord(ctx, l.empty.store, record)
	if err != nil {
		return nil, err
	}
	if target != nil && newest && (target.Total > record.Total || target.Author.Continues != 0) {
		if plan, err := l.remainder(ctx, record, target); plan != nil || err != nil {
			return plan, err
		}
	}
	if target != nil && sameAuthor(&target.Author, &record.Author) {
		l.reverted[target.Revision] = true
		if first := target.Author.Continues; first != 0 {
			l.reverted[first], l.revertedUndos[first] = true, true
		}
		return nil, nil
	}
	if kind == lockTraffic {
		return nil, l.refuse(ctx, fmt.Sprintf("revision %d, concerns keys with a lease or below %s, which a running client can own",
			record.Revision, kv.ReservedPrefix), fmt.Sprintf("'concord undo %d' reverts it; ", record.Revision))
	}
	if isAnonymous(&record.Author) {
		err := kv.Errorf(kv.FailedPrecondition,
			"the caller has no user and no name, so revision %d can be the change of another client; nothing was written", record.Revision)
		return nil, kv.WithNextStep(err, fmt.Sprintf("'concord undo %d' reverts it; "+
			"to identify your changes, state a name with the header Concord-Author or client.Config.Author", record.Revision))
	}
	plan, err := l.plan(ctx, record)
	switch {
	case err != nil || plan.rewritten:
		return plan, err
	case newest:
		return nil, l.refuse(ctx, fmt.Sprintf("revision %d, has written the values that the keys already had", record.Revision), "")
	}
	return nil, nil
}

// isAnonymous reports whether only the address identifies a client. All programs on a machine, or behind a proxy, share it.
func isAnonymous(a *kv.Author) bool {
	remote := []string{kv.InterfaceGRPC, kv.InterfaceGateway, kv.InterfaceHTTP, kv.InterfaceConsole}
	return a.User == "" && a.Name == "" && slices.Contains(remote, a.Interface)
}

func sameAuthor(a, b *kv.Author) bool {
	return a.User == b.User && a.Name == b.Name && (a.User != "" || a.Name != "" || a.Address == b.Address)
}

// refuse returns the error for a last change that the caller may not mean. It names the command for the change before.
func (l *lastChange) refuse(ctx context.Context, problem, next string) error {
	earlier := "'concord history' lists the earlier changes"
	if plan, err := l.empty.findLastChange(ctx, kv.SeriesMain, false); err == nil {
		revisions := strings.Trim(fmt.Sprint(plan.Request.Revisions), "[]")
		earlier = fmt.Sprintf("'concord undo %s' reverts the caller's last change of permanent keys", revisions)
	}
	return kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "the caller's last change, %s; nothing was written", problem), next+earlier)
}

// remainder returns the plan that completes an interrupted undo of target, or nil.
func (l *lastChange) remainder(ctx context.Context, undo, target *kv.HistoryRecord) (*Plan, error) {
	plan, err := l.plan(ctx, target)
	switch {
	case kv.CodeOf(err) == kv.PermissionDenied:
		return nil, nil
	case err != nil:
		return nil, err
	case slices.ContainsFunc(plan.Changes, func(c Change) bool { return modRevision(c.Old) < undo.Revision }):
		return plan, nil
	}
	return nil, nil
}

// plan returns the plan that reverts a record, and the earlier transactions of the same undo or import.
func (l *lastChange) plan(ctx context.Context, last *kv.HistoryRecord) (*Plan, error) {
	first := last.Author.Continues
	if first == 0 || first >= last.Revision {
		return l.empty.forRevisions(ctx, last.Revision)
	}
	revisions := []kv.Revision{first}
	q := kv.HistoryQuery{Series: keySeries, MinRevision: first, MaxRevision: last.Revision, NoChanges: true, Limit: kv.MaxHistoryLimit}
	for page, err := range Pages(ctx, l.empty.store, q) {
		if err != nil {
			return nil, err
		}
		if gap := mainGap(page.Gaps); gap != nil {
			return nil, gapError("the change from revision %d on is incomplete: the history lacks %v; nothing was written", first, gap)
		}
		for i := range page.Records {
			record := &page.Records[i]
			if record.Author.Continues != first || !sameAuthor(&record.Author, &last.Author) {
				continue
			}
			if kind, err := l.kindOf(ctx, record); err != nil {
				return nil, err
			} else if kind != recordUpdate {
				revisions = append(revisions, record.Revision)
			}
		}
	}
	if len(revisions) > MaxRevisions {
		err := kv.Errorf(kv.FailedPrecondition, "the caller's last change has more than %d transactions; nothing was written", MaxRevisions)
		return nil, kv.WithNextStep(err, fmt.Sprintf("'concord undo --prefix PREFIX --rev %d' restores the state before it", first-1))
	}
	return l.empty.forRevisions(ctx, append(revisions, last.Revision)...)
}

type recordKind int

const (
	ordinary recordKind = iota
	// lockTraffic: locks, queues and registrations write such keys on behalf of the caller.
	lockTraffic
	// recordUpdate: the record is from [Plan.updateRecords].
	recordUpdate
)

func (l *lastChange) kindOf(ctx context.Context, record *kv.HistoryRecord) (recordKind, error) {
	if record.Series != kv.SeriesBusy {
		return ordinary, nil
	}
	a, kind := &record.Author, ordinary
	q := kv.HistoryQuery{Series: kv.SeriesBusy, Revisions: []kv.Revision{record.Revision}, NoValues: true}
	for page, err := range Pages(ctx, l.empty.store, q) {
		if err != nil {
			return 0, err
		}
		for _, r := range page.Records {
			for _, c := range r.Changes {
				switch {
				case a.Continues != 0 && isRecord(c.Key):
					return recordUpdate, nil
				case a.Continues != 0 || a.Reverts != 0 || a.Restores != 0: // the caller has selected these keys
				case isHidden(c.Key, nil), c.Prev != nil && c.Prev.Lease != 0, c.New != nil && c.New.Lease != 0:
					kind = lockTraffic
				}
			}
		}
	}
	return kind, nil
}

// revertedRecord returns the record that an undo has reverted, without its changes, or nil.
func revertedRecord(ctx context.Context, h kv.History, undo *kv.HistoryRecord) (*kv.HistoryRecord, error) {
	if undo.Author.Reverts == 0 {
		return nil, nil
	}
	for page, err := range Pages(ctx, h, kv.HistoryQuery{Series: keySeries, Revisions: []kv.Revision{undo.Author.Reverts}, NoChanges: true}) {
		if err != nil {
			return nil, err
		}
		if len(page.Records) > 0 {
			return &page.Records[0], nil
		}
	}
	return nil, nil
}
