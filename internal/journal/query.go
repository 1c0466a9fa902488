package journal

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math"
	"net/netip"
	"slices"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// pageBlocks is the number of blocks after which a page ends. Reading them takes about half a second.
const pageBlocks = 2048

// cursor is the position at which a page starts. It is valid on all members.
type cursor struct {
	revision kv.Revision
	// admin is the number of a record of the series Admin, or 0 for the change of keys in the revision.
	admin uint64
	// position is the number of the first change.
	position int
}

func (c cursor) String() string { return fmt.Sprintf("%d-%d-%d", c.revision, c.admin, c.position) }

func parseCursor(text string) (c cursor, err error) {
	if text == "" {
		return cursor{revision: math.MaxInt64}, nil
	}
	if _, err := fmt.Sscanf(text, "%d-%d-%d", &c.revision, &c.admin, &c.position); err != nil || c.String() != text ||
		c.revision < 1 || c.position < 0 {
		return c, kv.Errorf(kv.InvalidArgument, "invalid continuation %.40q: use the one of the previous page", text)
	}
	return c, nil
}

func cursorOf(r *record) cursor {
	if r.Series == machine.Admin {
		return cursor{revision: r.Mark.Revision, admin: r.Mark.Seq}
	}
	return cursor{revision: r.Mark.Revision}
}

// compare orders records by their age. Administrative changes follow the change of keys in their revision.
func (c cursor) compare(other cursor) int {
	return cmp.Or(cmp.Compare(c.revision, other.revision), cmp.Compare(c.admin, other.admin))
}

// query collects one page.
type query struct {
	*kv.HistoryQuery
	*snapshot
	viewer *Viewer
	filter *filter
	series kv.Series
	// nameFreed is the result of [snapshot.predecessor] for a query of own records.
	nameFreed machine.Mark

	page    kv.HistoryPage
	changes int
	memory  reservation
	// times is the cache of [query.timeOf].
	times map[kv.Revision]kv.Time

	// The last author that was decoded.
	rawAuthor     []byte
	author        kv.Author
	authorMatches bool
}

// Records returns a page of records. The caller must have checked the permissions for q.Key and q.Audit.
func (j *Journal) Records(ctx context.Context, q *kv.HistoryQuery, v *Viewer) (kv.HistoryPage, error) {
	start, err := parseCursor(q.Continue)
	if err != nil {
		return kv.HistoryPage{}, err
	}
	f := newFilter(q.Key, q.End)
	f.minRevision, f.maxRevision = q.MinRevision, min(cmp.Or(q.MaxRevision, math.MaxInt64), start.revision)
	if len(q.Revisions) > 0 {
		f.revisions = slices.Sorted(slices.Values(q.Revisions))
	}
	if !q.Since.IsZero() {
		f.minWall = q.Since.UnixMilli()
	}
	if !q.Until.IsZero() {
		f.maxWall = q.Until.UnixMilli()
	}
	series := cmp.Or(q.Series, kv.SeriesMain|kv.SeriesBusy|kv.SeriesAdmin)
	if ownAdmin := q.Own && q.Series&kv.SeriesAdmin != 0; !q.Audit && !ownAdmin || len(q.Key) > 0 || q.OnlyDeletions {
		series &^= kv.SeriesAdmin
	}
	scope := v.Scope
	if len(q.Key) > 0 {
		scope = rangeScope(q.Key, q.End)
	}
	return read(j, func(s *snapshot) (kv.HistoryPage, error) {
		x := &query{HistoryQuery: q, snapshot: s, viewer: v, filter: f, series: series, memory: reservation{reserve: q.Reserve}}
		if q.Own && v.Author.User != "" {
			if x.nameFreed, err = s.predecessor(ctx, v); err != nil {
				return kv.HistoryPage{}, err
			}
		}
		x.page.Restricted = v.MayRead != nil
		end, err := x.collect(ctx, start)
		if err != nil {
			return kv.HistoryPage{}, err
		}
		x.page.Revision = s.Revision
		if end.revision != 0 {
			x.page.Continue = end.String()
		}
		x.page.Gaps = s.publicGaps(scope, func(g *kv.HistoryGap) bool { return x.reached(g, end.revision) })
		return x.page, nil
	})
}

// reached reports whether the page, which ends at the revision end, could contain a record of the gap g.
func (q *query) reached(g *kv.HistoryGap, end kv.Revision) bool {
	f, from := q.filter, max(g.From, end)
	if g.Reason == kv.GapDisabled && q.series&kv.SeriesAdmin != 0 {
		from = max(1, end)
	}
	if g.From > g.To && f.revisions == nil { // the gap is between two revisions
		from = max(g.To, end)
	}
	if g.Series != 0 && g.Series&q.series == 0 || !f.hasRevision(from, g.To) ||
		!g.Until.IsZero() && g.Until.UnixMilli() < f.minWall || !g.Since.IsZero() && g.Since.UnixMilli() > f.maxWall {
		return false
	}
	if f.revisions == nil || g.Series == kv.SeriesAdmin {
		return true
	}
	found := map[kv.Revision]bool{} // in another series
	for i := range q.page.Records {
		found[q.page.Records[i].Revision] = found[q.page.Records[i].Revision] || q.page.Records[i].Admin == nil
	}
	return slices.ContainsFunc(f.revisions, func(r kv.Revision) bool { return from <= r && r <= g.To && !found[r] })
}

// collect adds the records from start on to the page. It returns the start of the next page, or the zero value.
func (q *query) collect(ctx context.Context, start cursor) (end cursor, err error) {
	var scanners []*scanner
	for series := range machine.SeriesCount {
		if q.series&series.Public() == 0 {
			continue
		}
		s := q.scan(ctx, series, q.filter)
		defer s.close()
		if err := s.next(); err != nil {
			return end, err
		}
		scanners = append(scanners, s)
	}
	for {
		s, blocks := newest(scanners)
		if s == nil {
			return q.addDisables(start), nil
		}
		at := cursorOf(s.record)
		if order := at.compare(start); order <= 0 && q.filter.hasRecord(&s.record.Mark) {
			if len(q.page.Records) >= pageLimit(q.Limit) || q.pageFull() || blocks > pageBlocks && order < 0 {
				return at, nil
			}
			if order == 0 {
				at.position = start.position
			}
			if at.position, err = q.add(s, at.position); err != nil || at.position > 0 {
				return at, err
			}
		}
		if err := s.next(); err != nil {
			return end, err
		}
	}
}

// newest returns the scanner with the newest record, or nil, and the number of blocks that all have read.
func newest(scanners []*scanner) (best *scanner, blocks int) {
	for _, s := range scanners {
		blocks += s.blocksRead
		if s.record != nil && (best == nil || cursorOf(s.record).compare(cursorOf(best.record)) > 0) {
			best = s
		}
	}
	return best, blocks
}

func pageLimit(limit int) int { return min(cmp.Or(limit, kv.DefaultHistoryLimit), kv.MaxHistoryLimit) }

func (q *query) pageFull() bool {
	return q.changes >= kv.MaxHistoryLimit || q.memory.payload >= kv.HistoryPageBytes
}

// add adds the current record of s to the page if it matches. If the page ends within the record, add returns the
// position of the next change.
func (q *query) add(s *scanner, from int) (next int, err error) {
	r := s.record
	if (q.Author != "" || q.Own) && !q.decodeAuthor(r.Author) || q.Own && q.beforeCaller(r) {
		return 0, nil
	}
	out := kv.HistoryRecord{Series: r.Series.Public(), Revision: r.Mark.Revision, Time: wallTime(r.Mark.Wall), Total: r.total}
	matches := r.Series == machine.Admin
	readable := matches
	if matches {
		out.Admin = machine.DecodeAdmin(r.Admin)
	} else {
		err = s.changes(from, func(b *block, i, position int, c *change) error {
			mayRead := q.viewer.MayRead == nil || q.viewer.MayRead(c.key)
			if !mayRead && !(q.Own && q.NoChanges) || q.OnlyDeletions && c.now.Version != 0 {
				return nil
			}
			q.decodeAuthor(r.Author)
			if hidden, err := q.hide(s, b, i, position, c); hidden || err != nil {
				return err
			}
			matches, readable = true, readable || mayRead
			if q.NoChanges {
				if readable && !q.HideRoutine {
					return errStop
				}
				return nil
			}
			if len(out.Changes) > 0 && q.pageFull() {
				next, out.Partial = position, true
				return errStop
			}
			change, err := q.copyChange(s.reader, b, &r.Mark, c)
			out.Changes = append(out.Changes, change)
			return err
		})
	}
	if err != nil || !matches {
		return 0, err
	}
	q.decodeAuthor(r.Author)
	out.Author = q.author
	if !q.viewer.Addresses {
		out.Author.Address = netip.Addr{}
	}
	if !readable {
		out.Author.Message = ""
	}
	q.page.Records = append(q.page.Records, out)
	return next, q.memory.add(len(r.Author) + len(r.Admin))
}

func (q *query) copyChange(r *reader, b *block, at *machine.Mark, c *change) (kv.KeyChange, error) {
	q.changes++
	out := kv.KeyChange{Key: bytes.Clone(c.key), Omitted: omission(q.purges, at.Revision, c)}
	if c.now.Expires != 0 {
		out.TTL = c.now.Expires.Sub(at.Time)
	}
	out.Expired = c.now.Version == 0 &&
		(c.prev.Expires != 0 && c.prev.Expires <= at.Time || c.prev.Lease != 0 && q.author.Interface == kv.InterfaceCluster)
	if out.Omitted == 0 {
		out.PrevSize, out.NewSize = c.prev.size, c.now.size
	}
	withValues, size := out.Omitted == 0 && !q.NoValues && !q.Audit, len(c.key)
	if withValues {
		size += c.prev.size + c.now.size
	}
	if err := q.memory.add(size); err != nil {
		return out, err
	}
	if withValues {
		if err := r.loadValues(b); err != nil {
			return out, err
		}
	}
	export := func(v *version) *kv.KeyValue {
		if v.Version == 0 {
			return nil
		}
		k := v.KeyValue
		k.Key = out.Key
		if withValues {
			k.Value = append([]byte{}, b.value(v)...)
		}
		return &k
	}
	out.Prev, out.New = export(&c.prev), export(&c.now)
	return out, nil
}

// decodeAuthor sets q.author, and reports whether the query selects this author.
func (q *query) decodeAuthor(raw []byte) bool {
	if q.rawAuthor == nil || !bytes.Equal(raw, q.rawAuthor) {
		q.rawAuthor, q.author = append(q.rawAuthor[:0], raw...), machine.DecodeAuthor(raw)
		q.authorMatches = q.selects(&q.author)
	}
	return q.authorMatches
}

func (q *query) selects(a *kv.Author) bool {
	return (q.Author == "" || q.viewer.names(q.Author, a)) && (!q.Own || q.viewer.is(a))
}

// reservation counts the memory of a result.
type reservation struct {
	reserve func(bytes int64) error // can be nil
	// payload is the size of the keys, values and messages. total includes the structs.
	payload, total, reserved int64
}

func (r *reservation) add(payload int) error {
	const perItem, step = 256, 16 << 10
	r.payload += int64(payload)
	r.total += int64(payload) + perItem
	if r.reserve == nil || r.total <= r.reserved+max(step, r.reserved/8) {
		return nil
	}
	r.reserved = r.total
	return r.reserve(r.total)
}
