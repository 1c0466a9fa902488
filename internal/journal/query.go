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

// pageBlocks limits the number of blocks that a query reads for one page of results. Reading this
// many blocks takes about half a second.
const pageBlocks = 2048

// cursor is the position in the history at which a page of query results starts. A cursor from one
// member is also valid on all other members.
type cursor struct {
	revision kv.Revision
	// admin is the sequence number of the administrative record at the cursor, such as the creation
	// of a user. It is 0 if the cursor points to a change of keys.
	admin uint64
	// position is the index of the first key change to return from the history record. One record
	// can have more changes than fit into one page of results.
	position int
}

func (c cursor) String() string { return fmt.Sprintf("%d-%d-%d", c.revision, c.admin, c.position) }

func parseCursor(text string) (c cursor, err error) {
	if text == "" {
		return cursor{revision: math.MaxInt64}, nil
	}
	_, err = fmt.Sscanf(text, "%d-%d-%d", &c.revision, &c.admin, &c.position)
	wellFormed := err == nil && c.String() == text
	if !wellFormed || c.revision < 1 || c.position < 0 {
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

// compare orders cursors from old to new. Within one revision, the record with the key changes
// comes before the administrative records.
func (c cursor) compare(other cursor) int {
	return cmp.Or(cmp.Compare(c.revision, other.revision), cmp.Compare(c.admin, other.admin))
}

// query collects one page of the result of [Journal.Records].
type query struct {
	*kv.HistoryQuery
	*snapshot
	viewer *Viewer
	filter *filter
	series kv.Series
	// The caller's name may have belonged to another user or token before. nameFreed is the journal
	// position at which the name became free. Only later records can be the caller's own.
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

// Records returns a page of records. The caller must have checked the permissions for q.Key and
// q.Audit.
func (j *Journal) Records(ctx context.Context, q *kv.HistoryQuery, v *Viewer) (kv.HistoryPage, error) {
	start, err := parseCursor(q.Continue)
	if err != nil {
		return kv.HistoryPage{}, err
	}
	f := filterFor(q, start)
	series := seriesFor(q)
	scope := v.Scope
	if len(q.Key) > 0 {
		scope = rangeScope(q.Key, q.End)
	}
	return read(j, func(s *snapshot) (kv.HistoryPage, error) {
		run := &query{HistoryQuery: q, snapshot: s, viewer: v, filter: f, series: series, memory: reservation{reserve: q.Reserve}}
		if q.Own && v.Author.User != "" {
			run.nameFreed, err = s.predecessor(ctx, v)
			if err != nil {
				return kv.HistoryPage{}, err
			}
		}
		run.page.Restricted = v.MayRead != nil
		end, err := run.collect(ctx, start)
		if err != nil {
			return kv.HistoryPage{}, err
		}
		run.page.Revision = s.Revision
		if end.revision != 0 {
			run.page.Continue = end.String()
		}
		run.page.Gaps = s.publicGaps(scope, func(g *kv.HistoryGap) bool { return run.reached(g, end.revision) })
		return run.page, nil
	})
}

// filterFor returns the filter that selects the journal records for the query q. The cursor says
// where the requested page of results begins.
func filterFor(q *kv.HistoryQuery, start cursor) *filter {
	f := newFilter(q.Key, q.End)
	f.minRevision = q.MinRevision
	f.maxRevision = min(cmp.Or(q.MaxRevision, math.MaxInt64), start.revision)
	if len(q.Revisions) > 0 {
		f.revisions = slices.Sorted(slices.Values(q.Revisions))
	}
	if !q.Since.IsZero() {
		f.minWall = q.Since.UnixMilli()
	}
	if !q.Until.IsZero() {
		f.maxWall = q.Until.UnixMilli()
	}
	return f
}

// seriesFor returns the kinds of history records that the query reads.
func seriesFor(q *kv.HistoryQuery) kv.Series {
	series := cmp.Or(q.Series, kv.SeriesMain|kv.SeriesBusy|kv.SeriesAdmin)
	requestsOwnAdmin := q.Own && q.Series&kv.SeriesAdmin != 0
	// An audit query may read all administrative records, such as the creation of a user. Any other
	// query may read only those of the caller's own actions.
	mayReadAdmin := q.Audit || requestsOwnAdmin
	selectsOnlyKeys := len(q.Key) > 0 || q.OnlyDeletions
	if !mayReadAdmin || selectsOnlyKeys {
		series &^= kv.SeriesAdmin
	}
	return series
}

// reached reports whether the current page of query results may be incomplete because of g, a gap
// in the recorded history. end is the revision at which the page ends.
func (q *query) reached(g *kv.HistoryGap, end kv.Revision) bool {
	f := q.filter
	from := max(g.From, end)
	if g.Reason == kv.GapDisabled && q.series&kv.SeriesAdmin != 0 {
		from = max(1, end) // administrative changes can precede the first change of keys
	}
	if g.From > g.To && f.revisions == nil { // the gap is between two revisions
		from = max(g.To, end)
	}
	inOtherSeries := g.Series != 0 && g.Series&q.series == 0
	if inOtherSeries || !f.hasRevision(from, g.To) {
		return false
	}
	endsTooEarly := !g.Until.IsZero() && g.Until.UnixMilli() < f.minWall
	startsTooLate := !g.Since.IsZero() && g.Since.UnixMilli() > f.maxWall
	if endsTooEarly || startsTooLate {
		return false
	}
	if f.revisions == nil || g.Series == kv.SeriesAdmin {
		return true
	}
	// Collect the revisions that the query has found. A gap in the history cannot affect them,
	// because each revision is stored in a single record.
	found := map[kv.Revision]bool{}
	for i := range q.page.Records {
		if r := &q.page.Records[i]; r.Admin == nil {
			found[r.Revision] = true
		}
	}
	return slices.ContainsFunc(f.revisions, func(r kv.Revision) bool { return from <= r && r <= g.To && !found[r] })
}

// collect adds records to the page of results, beginning at the cursor start. It returns the cursor
// at which the next page begins, or the zero value if there is no further page.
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
		order := at.compare(start)
		if order <= 0 && q.filter.hasRecord(&s.record.Mark) {
			// End the page after pageBlocks blocks, but only if the scan has moved past its
			// starting point. Otherwise the next page would start at the same place, and the query
			// would never advance.
			readTooMuch := blocks > pageBlocks && order < 0
			if len(q.page.Records) >= pageLimit(q.Limit) || q.pageFull() || readTooMuch {
				return at, nil
			}
			if order == 0 {
				at.position = start.position
			}
			at.position, err = q.add(s, at.position)
			if err != nil || at.position > 0 {
				return at, err
			}
		}
		if err := s.next(); err != nil {
			return end, err
		}
	}
}

// newest returns the scanner whose current record is the newest, or nil if all scanners have ended.
// blocks is the total number of blocks that the scanners have read.
func newest(scanners []*scanner) (best *scanner, blocks int) {
	for _, s := range scanners {
		blocks += s.blocksRead
		if s.record == nil {
			continue
		}
		if best == nil || cursorOf(s.record).compare(cursorOf(best.record)) > 0 {
			best = s
		}
	}
	return best, blocks
}

func pageLimit(limit int) int { return min(cmp.Or(limit, kv.DefaultHistoryLimit), kv.MaxHistoryLimit) }

func (q *query) pageFull() bool {
	return q.changes >= kv.MaxHistoryLimit || q.memory.payload >= kv.HistoryPageBytes
}

// add appends the scanner's current record to the result page, if it matches the query. A record
// can contain many key changes. If not all of them fit, add returns the index of the first omitted
// change.
func (q *query) add(s *scanner, from int) (next int, err error) {
	r := s.record
	filtersAuthors := q.Author != "" || q.Own
	if filtersAuthors && !q.decodeAuthor(r.Author) {
		return 0, nil
	}
	if q.Own && q.beforeCaller(r) {
		return 0, nil
	}
	out := kv.HistoryRecord{Series: r.Series.Public(), Revision: r.Mark.Revision, Time: wallTime(r.Mark.Wall), Total: r.total}
	matches := r.Series == machine.Admin
	readable := matches // the caller may read a part of the record, and therefore its message
	if matches {
		out.Admin = machine.DecodeAdmin(r.Admin)
	} else {
		err = s.changes(from, func(b *block, i, position int, c *change) error {
			mayRead := q.viewer.MayRead == nil || q.viewer.MayRead(c.key)
			listsOwnRecords := q.Own && q.NoChanges // such a list reveals no key
			if !mayRead && !listsOwnRecords {
				return nil
			}
			isDeletion := c.now.Version == 0
			if q.OnlyDeletions && !isDeletion {
				return nil
			}
			q.decodeAuthor(r.Author)
			if hidden, err := q.hide(s, b, i, position, c); hidden || err != nil {
				return err
			}
			matches = true
			readable = readable || mayRead
			if q.NoChanges {
				if readable && !q.HideRoutine {
					return errStop
				}
				return nil
			}
			if len(out.Changes) > 0 && q.pageFull() {
				next = position
				out.Partial = true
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

// copyChange converts the stored change c to a [kv.KeyChange] for the query result. The returned
// value shares no memory with the block b.
func (q *query) copyChange(r *reader, b *block, at *machine.Mark, c *change) (kv.KeyChange, error) {
	q.changes++
	out := kv.KeyChange{Key: bytes.Clone(c.key), Omitted: omission(q.purges, at.Revision, c)}
	if c.now.Expires != 0 {
		out.TTL = max(c.now.Expires, at.Time+1).Sub(at.Time) // a put can keep a time that has just passed
	}
	deleted := c.now.Version == 0
	ttlEnded := c.prev.Expires != 0 && c.prev.Expires <= at.Time
	leaseEnded := c.prev.Lease != 0 && q.author.Interface == kv.InterfaceCluster
	lifetimeEnded := ttlEnded || leaseEnded
	out.Expired = deleted && lifetimeEnded
	if out.Omitted == 0 {
		out.PrevSize = c.prev.size
		out.NewSize = c.now.size
	}
	withValues := out.Omitted == 0 && !q.NoValues && !q.Audit
	size := len(c.key)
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
	out.Prev = export(&c.prev)
	out.New = export(&c.now)
	return out, nil
}

// decodeAuthor decodes the author of a history record into q.author. It reports whether this author
// matches the query.
func (q *query) decodeAuthor(raw []byte) bool {
	if q.rawAuthor == nil || !bytes.Equal(raw, q.rawAuthor) {
		q.rawAuthor = append(q.rawAuthor[:0], raw...)
		q.author = machine.DecodeAuthor(raw)
		q.authorMatches = q.selects(&q.author)
	}
	return q.authorMatches
}

// selects reports whether a, the author of a recorded change, passes the query's filters Author and
// Own.
func (q *query) selects(a *kv.Author) bool {
	if q.Author != "" && !q.viewer.names(q.Author, a) {
		return false
	}
	return !q.Own || q.viewer.is(a)
}

// reservation counts the memory of a result.
type reservation struct {
	reserve  func(bytes int64) error // can be nil
	payload  int64                   // size of the keys, values and messages, in bytes
	total    int64                   // payload, and an estimate for the structs
	reserved int64                   // argument of the last call of reserve
}

// add accounts for the memory of one item in a query result. The argument is the item's data size
// in bytes. Memory is reserved in steps of at least 16 KiB, not for each item.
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
