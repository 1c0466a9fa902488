package machine

import (
	"math"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// In a snapshot, the section for quotas ends with this data about the history:
//
//	history = n (prefix after last)… 2 × (seq revision wall time)

// QuotaPeriod records that a key prefix had a quota from revision After+1 to revision Last.
//
// Changes of keys with a quota are recorded in separate history files; see [QuotaMain]. If such a
// file is lost, the quota periods show which keys may be missing from the history.
type QuotaPeriod struct {
	Prefix      string
	After, Last kv.Revision
}

const (
	// ongoing is the value of QuotaPeriod.Last while the quota still exists.
	ongoing kv.Revision = math.MaxInt64
	// maxQuotaPeriods is the maximum length of [History.Quotas]. Beyond it, old entries are merged.
	maxQuotaPeriods = 2 * kv.MaxQuotas
)

func (m *Machine) currentQuotaPeriods() (all []QuotaPeriod) {
	for _, prefix := range m.config.Load().quotas.prefixes {
		all = append(all, QuotaPeriod{Prefix: prefix, After: m.store.Revision(), Last: ongoing})
	}
	return all
}

func (m *Machine) noteQuotaPeriod(prefix string, ends bool) {
	h := *m.History()
	if !h.Enabled {
		return
	}
	h.Quotas = slices.Clone(h.Quotas)
	if !ends {
		h.Quotas = append(h.Quotas, QuotaPeriod{Prefix: prefix, After: m.store.Revision(), Last: ongoing})
	}
	var ended []int
	for i := range h.Quotas {
		p := &h.Quotas[i]
		switch {
		case p.Last != ongoing:
			ended = append(ended, i)
		case ends && p.Prefix == prefix:
			p.Last = m.store.Revision()
		}
	}
	if len(h.Quotas) > maxQuotaPeriods && len(ended) > 1 {
		// Shorten the list by merging the two oldest entries for removed quotas. The merged entry
		// gets the empty prefix, which covers all keys.
		first := &h.Quotas[ended[0]]
		first.Prefix = ""
		first.Last = max(first.Last, h.Quotas[ended[1]].Last)
		h.Quotas = slices.Delete(h.Quotas, ended[1], ended[1]+1)
	}
	m.setHistory(&h)
}

func (c *stateSnapshot) writeQuotaHistory(s *sectionWriter) {
	s.uint(uint64(len(c.config.history.Quotas)))
	for _, p := range c.config.history.Quotas {
		s.string(p.Prefix)
		s.uint(uint64(p.After))
		s.uint(uint64(p.Last))
	}
	s.marks(c.last[QuotaMain:])
}

func (c *stateSnapshot) readQuotaHistory(s *sectionReader) {
	h := c.config.history
	s.repeat(maxQuotaPeriods, func() {
		h.Quotas = append(h.Quotas, QuotaPeriod{
			Prefix: string(s.bytes(kv.MaxRulePrefix)),
			After:  kv.Revision(s.int()),
			Last:   kv.Revision(s.int()),
		})
	})
	s.marks(c.last[QuotaMain:])
}
