package journal

import (
	"bytes"

	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// hide reports whether to leave a change out of the query result because it is routine, such as
// taking a lock; see [kv.HistoryQuery.HideRoutine]. It also counts the hidden changes.
func (q *query) hide(s *scanner, b *block, i, position int, c *change) (routine bool, err error) {
	if !q.HideRoutine || q.author.Message != "" {
		return false, nil
	}
	isClaim := func(position int) (bool, error) {
		key, err := s.keyAt(b, i, position)
		return string(key) == keyclass.ClaimOf(c.key), err
	}
	switch keyclass.Routine(c.prev.existing(), c.now.existing(), &q.author) {
	case keyclass.Never:
		routine, err = q.renews(s, b, c)
	case keyclass.Always:
		routine = true
	case keyclass.IfSameValue:
		routine, err = q.sameValue(s, b, c)
	case keyclass.IfAfterClaim:
		routine, err = isClaim(position - 1)
	case keyclass.IfBeforeClaim:
		routine, err = isClaim(position + 1)
	}
	if routine {
		q.page.Hidden++
	}
	return routine, err
}

// sameValue reports whether the key has the same value before and after the change c. It returns
// false if the values are not available.
func (q *query) sameValue(s *scanner, b *block, c *change) (bool, error) {
	if c.prev.size != c.now.size || omission(q.purges, s.record.Mark.Revision, c) != 0 {
		return false, nil
	}
	err := s.reader.loadValues(b)
	return err == nil && bytes.Equal(b.value(&c.prev), b.value(&c.now)), err
}

// renews reports whether a change only keeps a temporary key alive, by writing the same value,
// lease and TTL again. If in doubt, it returns false.
func (q *query) renews(s *scanner, b *block, c *change) (bool, error) {
	prev, now := &c.prev, &c.now
	at := &s.record.Mark
	hadTTL := prev.Expires != 0
	hasTTL := now.Expires != 0
	temporary := now.Lease != 0 || hasTTL
	if !temporary || prev.Lease != now.Lease || hadTTL != hasTTL {
		return false, nil
	}
	if same, err := q.sameValue(s, b, c); !same {
		return false, err
	}
	if prev.Expires == now.Expires {
		return true, nil
	}
	written, known, err := q.timeOf(s, prev.ModRevision)
	return known && prev.Expires.Sub(written) == now.Expires.Sub(at.Time), err
}

const (
	// timesAhead is how many older revisions' timestamps a query prefetches with each lookup.
	// Queries run from new to old, so they probably need these next.
	timesAhead = 1000
	// maxTimes limits a query's cache of revision timestamps. timeOf empties the cache when it has
	// more entries than this.
	maxTimes = 32_000
)

// timeOf returns when a revision was written. It returns false if the journal lacks that revision.
func (q *query) timeOf(owner *scanner, rev kv.Revision) (_ kv.Time, known bool, _ error) {
	if t, ok := q.times[rev]; ok {
		return t, true, nil
	}
	if q.times == nil || len(q.times) > maxTimes {
		q.times = map[kv.Revision]kv.Time{}
	}
	f := newFilter(nil, nil)
	f.minRevision = rev - timesAhead
	f.maxRevision = rev
	for _, series := range machine.KeySeries() {
		s := q.scan(owner.ctx, series, f)
		err := s.next()
		for ; err == nil && s.record != nil; err = s.next() {
			q.times[s.record.Mark.Revision] = s.record.Mark.Time
		}
		s.close()
		// This lookup counts towards the query's work limit.
		owner.blocksRead += s.blocksRead
		if err != nil {
			return 0, false, err
		}
	}
	t, ok := q.times[rev]
	return t, ok, nil
}
