package machine

import (
	"math"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// In a snapshot, the section for quotas ends with this data about the history:
//
//	history = n (prefix after last)… 2 × (seq revision wall time)

// QuotaPeriod records that a prefix had a quota in the revisions from After+1 to Last. This narrows down which keys a missing journal
// record of the class [QuotaMain] or [QuotaBusy] can have changed: only reserved keys, and keys in prefixes that had a quota at that
// revision.
type QuotaPeriod struct {
	Prefix      string
	After, Last kv.Revision
}

const (
	// ongoing is the value of QuotaPeriod.Last while the quota still exists.
	ongoing kv.Revision = math.MaxInt64
	// maxQuotaPeriods limits [History.Quotas]. Beyond it, the two oldest periods that have ended are merged into one period
	// with an empty prefix, which covers all keys.
	maxQuotaPeriods = 2 * kv.MaxQuotas
)

// currentQuotaPeriods returns the initial [History.Quotas] for a new history: one period per existing quota, which
// starts at the current revision.
func (m *Machine) currentQuotaPeriods() (all []QuotaPeriod) {
	for _, prefix := range m.config.Load().quotas.prefixes {
		all = append(all, QuotaPeriod{Prefix: prefix, After: m.store.Revision(), Last: ongoing})
	}
	return all
}

// noteQuotaPeriod records that the quota of a prefix starts or ends at the current revision.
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
