package journal

import (
	"bytes"

	"github.com/concord-kv/concord/internal/keyclass"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// hide reports whether [kv.HistoryQuery.HideRoutine] omits a change of the current record of s, and counts it.
func (q *query) hide(s *scanner, b *block, c *change) (routine bool, err error) {
	if !q.HideRoutine || q.author.Message != "" {
		return false, nil
	}
	if routine = keyclass.Routine(c.prev.existing(), c.now.existing()); !routine {
		routine, err = q.renews(s, b, c)
	}
	if routine {
		q.page.Hidden++
	}
	return routine, err
}

// renews reports whether c is known to repeat the previous put of a temporary key, with the same value, lease and TTL.
func (q *query) renews(s *scanner, b *block, c *change) (bool, error) {
	prev, now, at := &c.prev, &c.now, &s.record.Mark
	if now.Lease == 0 && now.Expires == 0 || prev.Lease != now.Lease || (prev.Expires == 0) != (now.Expires == 0) ||
		prev.size != now.size || omission(q.purges, at.Revision, c) != 0 {
		return false, nil
	}
	if err := s.reader.loadValues(b); err != nil || !bytes.Equal(b.value(prev), b.value(now)) {
		return false, err
	}
	if prev.Expires == now.Expires {
		return true, nil
	}
	written, known, err := q.timeOf(s, prev.ModRevision)
	return known && prev.Expires.Sub(written) == now.Expires.Sub(at.Time), err
}

// A query runs from new to old, so timeOf also reads the timesAhead revisions before the requested one. It retains about maxTimes.
const timesAhead, maxTimes = 1000, 32_000

// timeOf returns the cluster time of a revision, if the journal has its record. The blocks that it reads count as work of owner.
func (q *query) timeOf(owner *scanner, rev kv.Revision) (_ kv.Time, known bool, _ error) {
	if t, ok := q.times[rev]; ok {
		return t, true, nil
	}
	if q.times == nil || len(q.times) > maxTimes {
		q.times = map[kv.Revision]kv.Time{}
	}
	f := newFilter(nil, nil)
	f.minRevision, f.maxRevision = rev-timesAhead, rev
	for _, series := range []machine.Series{machine.Main, machine.Busy} {
		s := q.scan(owner.ctx, series, f)
		err := s.next()
		for ; err == nil && s.record != nil; err = s.next() {
			q.times[s.record.Mark.Revision] = s.record.Mark.Time
		}
		s.close()
		if owner.blocksRead += s.blocksRead; err != nil {
			return 0, false, err
		}
	}
	t, ok := q.times[rev]
	return t, ok, nil
}
