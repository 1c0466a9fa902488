package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/concord-kv/concord/kv"
)

// Position is a place between two records of the history, from which a [Follower] can continue. It
// is valid on all members, and for queries with the same filters. The zero value is before all
// records.
type Position struct {
	// epoch is when the cluster began to record its history, or the time of its last disaster
	// recovery. The unit is milliseconds.
	epoch    int64
	revision kv.Revision
	// These two fields locate an administrative change, such as a new user. They are the index of
	// its Raft log entry, and its position within that entry. Both are 0 for a change of keys.
	index kv.Index
	count int
}

// String returns the input of [ParsePosition].
func (p Position) String() string {
	return fmt.Sprintf("%d-%d-%d-%d", p.revision, p.index, p.count, p.epoch)
}

// ParsePosition is the inverse of [Position.String].
func ParsePosition(text string) (p Position, _ error) {
	_, err := fmt.Sscanf(text, "%d-%d-%d-%d", &p.revision, &p.index, &p.count, &p.epoch)
	if err != nil || p.String() != text || strings.Count(text, "-") != 3 {
		return Position{}, kv.Errorf(kv.InvalidArgument, "invalid position %.60q: it must be the position of an earlier record", text)
	}
	return p, nil
}

func (p Position) before(q Position) bool {
	return cmp.Or(cmp.Compare(p.revision, q.revision), cmp.Compare(p.index, q.index), cmp.Compare(p.count, q.count)) < 0
}

// Entry is a history record with all its changes, together with the [Position] after this record.
type Entry struct {
	kv.HistoryRecord
	Position Position
}

// Batch is a result of [Follower.Next].
type Batch struct {
	// Gaps contains the ranges of missing history records that the [Follower] has reached in this
	// batch. A Follower that resumes inside such a range reports the range again.
	Gaps []kv.HistoryGap
	// Entries contains the records, oldest first.
	Entries []Entry
	// Position is the place in the history from which a [Follower] can resume after this batch.
	// More is true if the batch ends before the latest revision.
	Position Position
	More     bool
}

// Follower reads the records of the change history, oldest first, and returns each record once. It
// is not safe for concurrent use.
type Follower struct {
	journal kv.History
	query   kv.HistoryQuery
	at      Position
	// span is the number of revisions that the next batch covers. It limits memory use: records
	// arrive newest first, so a whole batch must be loaded and then reversed.
	span kv.Revision
	// gaps contains the gaps in the history that the previous query has found. The Follower
	// remembers them so that it does not report them twice.
	gaps []kv.HistoryGap
}

// followItems is the maximum number of records plus key changes in one batch of a [Follower]. A
// single revision is never split, so it can exceed this limit.
const followItems = 20_000

// NewFollower returns a Follower that reads the history records that match q, starting after the
// given position. It ignores q.Limit and all revision fields of q.
//
// A history can start over, for example after a disaster recovery. The Follower then reports the
// missing revisions, and reads from the new start.
//
// If h is a network client, the Follower asks other members for records that have expired on the
// current member.
func NewFollower(h kv.History, q kv.HistoryQuery, after Position) *Follower {
	q.Revisions, q.Limit, q.Continue, q.Level = nil, kv.MaxHistoryLimit, "", kv.Strong
	return &Follower{journal: h, query: q, at: after, span: 1000}
}

// Next returns the next history records, and does not wait for new ones. After an error, it can be
// called again. If the queried member lacks records that it still has to copy from another member,
// Next returns an error with the code [kv.Unavailable].
func (f *Follower) Next(ctx context.Context) (Batch, error) {
	status, err := f.journal.HistoryStatus(ctx)
	if err != nil {
		return Batch{}, err
	} else if !status.Enabled {
		return Batch{}, kv.ErrHistoryDisabled
	}
	b := resume(f.at, &status)
	from := b.Position.revision
	if from > status.Revision {
		return Batch{}, fmt.Errorf("position %v: %w", f.at, kv.ErrFutureRevision)
	}
	to, records, gaps, err := f.read(ctx, from, status.Revision)
	if err != nil {
		return Batch{}, err
	}
	for _, g := range slices.Backward(gaps) {
		// A gap with g.Series == 0 affects all kinds of history records. Skip such a gap, because
		// the function resume reports it.
		if slices.Contains(f.gaps, g) || g.Series == 0 || g.To <= from && g.Series != kv.SeriesAdmin {
			// Do not report missing revisions that the caller already knows of, or has read past.
			continue
		}
		if g.Reason == kv.GapMissing && g.Holder != "" {
			return Batch{}, kv.Errorf(kv.Unavailable, "the history lacks %v", g)
		}
		b.Gaps = append(b.Gaps, g)
	}
	b.add(records)
	b.More = to < status.Revision
	if b.Position.revision < to {
		b.Position = Position{epoch: b.Position.epoch, revision: to}
	}
	f.at, f.gaps = b.Position, gaps
	return b, nil
}

// resume returns an empty Batch whose Position says where a [Follower] continues to read. This is
// p, unless the history has started over or lost revisions since p was saved.
func resume(p Position, status *kv.HistoryStatus) Batch {
	b := Batch{Position: p}
	started := max(status.Started.UnixMilli(), 0)
	known, newest := p.epoch == 0 || p.epoch == started, started
	for _, g := range status.Gaps {
		if g.Reason == kv.GapLost {
			known, newest = known || p.epoch == g.Until.UnixMilli(), max(newest, g.Until.UnixMilli())
		}
	}
	if !known {
		b.Position, p.epoch = Position{}, 0
	}
	if !known || p == (Position{}) && status.Start > 1 {
		b.Gaps = []kv.HistoryGap{{From: min(2, status.Start), To: status.Start, Until: status.Started, Reason: kv.GapDisabled}}
	}
	// Report the revisions that were lost in a restore or recovery. New writes may have reused
	// their numbers, so move the read position back to the first lost revision.
	for _, g := range slices.Backward(status.Gaps) {
		if g.Reason == kv.GapLost && g.Until.UnixMilli() > p.epoch {
			b.Gaps = append(b.Gaps, g)
			if b.Position.revision >= g.From-1 {
				b.Position = Position{revision: g.From - 1}
			}
		}
	}
	b.Position.epoch = newest
	return b
}

// add appends to b those records that come after b.Position, and advances this position. records
// must be sorted newest first.
func (b *Batch) add(records []kv.HistoryRecord) {
	var previous Position
	for _, r := range slices.Backward(records) {
		at := Position{epoch: b.Position.epoch, revision: r.Revision}
		if r.Admin != nil {
			at.index = r.Admin.Index
			if at.index == previous.index && at.revision == previous.revision {
				at.count = previous.count + 1
			}
		}
		previous = at
		if b.Position.before(at) {
			b.Entries, b.Position = append(b.Entries, Entry{r, at}), at
		}
	}
}

// read returns the next batch of history records. The batch covers the revisions [from, last], and
// is sorted newest first. No record is truncated.
func (f *Follower) read(
	ctx context.Context, from, latest kv.Revision,
) (last kv.Revision, records []kv.HistoryRecord, gaps []kv.HistoryGap, _ error) {
	q, span := f.query, min(f.span, latest-from)
	q.MinRevision, q.MaxRevision = from, from+span
	if span == 0 { // there is no new revision, so only administrative changes can be new
		if q.Series != 0 && q.Series&kv.SeriesAdmin == 0 {
			return from, nil, nil, nil
		}
		q.Series = kv.SeriesAdmin
	}
	p, err := f.collect(ctx, q)
	if err == nil {
		err = f.fill(ctx, q, &p)
	}
	if errors.Is(err, errLargeBatch) {
		f.span = max(1, span/8)
		return f.read(ctx, from, latest)
	}
	if err == nil && p.items < followItems/4 && span == f.span {
		f.span += min(span, latest-span)
	}
	return q.MaxRevision, p.records, p.gaps, err
}

// part collects the results of one history query.
type part struct {
	records []kv.HistoryRecord
	gaps    []kv.HistoryGap
	// items counts the records plus the key changes in them, to limit the memory use.
	items int
}

var errLargeBatch = errors.New("the batch must be split")

func (f *Follower) collect(ctx context.Context, q kv.HistoryQuery) (p part, _ error) {
	for page, err := range Pages(ctx, f.journal, q) {
		if err != nil {
			return p, err
		}
		p.gaps = addGaps(p.gaps, page.Gaps)
		for _, r := range page.Records {
			p.items += 1 + len(r.Changes)
			if n := len(p.records) - 1; n >= 0 && p.records[n].Partial {
				r.Changes, p.records = append(p.records[n].Changes, r.Changes...), p.records[:n]
			}
			p.records = append(p.records, r)
		}
		if p.items > followItems && q.MaxRevision-q.MinRevision > 1 {
			return p, errLargeBatch
		}
	}
	return p, nil
}

// journals is implemented by a network client that can send a history query to each member in turn.
// Each member answers from its own journal.
type journals interface {
	EachJournal(context.Context) iter.Seq[context.Context]
}

// fill asks other members for the history records that have expired on the queried member, and adds
// them to p. Records that it cannot get stay listed in p.gaps.
func (f *Follower) fill(ctx context.Context, q kv.HistoryQuery, p *part) error {
	others, ok := f.journal.(journals)
	hasHolder := func(g kv.HistoryGap) bool { return g.Holder != "" }
	for _, g := range slices.Clone(p.gaps) {
		if !ok || g.Reason != kv.GapExpired || !hasHolder(g) {
			continue
		}
		q.Series = g.Series
		for ctx := range others.EachJournal(ctx) {
			other, err := f.collect(ctx, q)
			if err != nil && (errors.Is(err, errLargeBatch) || ctx.Err() != nil) {
				return err
			} else if err == nil && !slices.ContainsFunc(other.gaps, hasHolder) {
				p.replace(g.Series, &other)
				break
			}
		}
	}
	return nil
}

func (p *part) replace(series kv.Series, with *part) {
	p.gaps = addGaps(slices.DeleteFunc(p.gaps, func(g kv.HistoryGap) bool { return g.Series == series }), with.gaps)
	p.records = append(slices.DeleteFunc(p.records, func(r kv.HistoryRecord) bool { return r.Series == series }), with.records...)
	p.items += with.items
	slices.SortStableFunc(p.records, func(a, b kv.HistoryRecord) int { // administrative changes follow the keys of their revision
		return cmp.Or(cmp.Compare(b.Revision, a.Revision), cmp.Compare(b.Series, a.Series))
	})
}
