package journal

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// pastKey describes the state of one key at the past revision that a [kv.PastRange] asks for, as
// far as that state is known.
type pastKey struct {
	// state describes the key as it was at the requested revision, as far as that is known.
	state version
	// changed is the revision of the key's first known change after the requested revision, or 0 if
	// there is none.
	changed kv.Revision
	omitted kv.Omission
	// mayBeBusy is true if the key seems to change often, like a heartbeat or a lock. The journal
	// stores frequent changes in separate files; see [machine.Busy].
	mayBeBusy bool
	// segment and block say where the journal stores the value that the key had at the requested
	// revision. They are set only if the journal has a change of the key after that revision.
	segment *segment
	block   int
}

// pastRange collects one page of the result of [Journal.RangeAt].
type pastRange struct {
	*kv.PastRange
	journal *snapshot // nil if the revision is in memory
	view    machine.View
	// base is the revision that is read from memory.
	base kv.Revision
	keys map[string]*pastKey
	// next is the key at which the next page of the result starts, or nil if there is no further
	// page.
	next []byte

	result kv.PastRangeResult
	memory reservation
}

// RangeAt implements [kv.History.RangeAt]. If the requested revision is compacted, RangeAt reads
// the oldest revision that view still has. It then uses the journal to undo the changes that were
// made after the requested revision.
func (j *Journal) RangeAt(ctx context.Context, view machine.View, r *kv.PastRange) (kv.PastRangeResult, error) {
	if err := view.AuthorizeRange(r.Key, r.End); err != nil {
		return kv.PastRangeResult{}, err
	}
	request := *r
	request.Revision = cmp.Or(r.Revision, view.Header().Revision)
	run := func(s *snapshot) (kv.PastRangeResult, error) {
		p := &pastRange{
			PastRange: &request, journal: s, view: view, base: max(request.Revision, view.CompactRevision()),
			keys: map[string]*pastKey{}, memory: reservation{reserve: r.Reserve},
		}
		if err := p.collect(ctx); err != nil {
			return kv.PastRangeResult{}, err
		}
		return p.result, nil
	}
	if request.Revision >= view.CompactRevision() {
		return run(nil)
	}
	return read(j, run)
}

func (p *pastRange) collect(ctx context.Context) error {
	p.result.Header = p.view.Header()
	limit := pageLimit(p.Limit)
	inMemory, err := p.view.Range(&kv.Range{
		Key: p.Key, End: p.End, Revision: p.base, Limit: int64(limit) + 1, KeysOnly: true, NoCount: true,
	})
	if err != nil {
		return err
	}
	for _, k := range inMemory.KVs {
		p.keys[string(k.Key)] = &pastKey{state: version{KeyValue: k}}
	}
	p.prune(limit)
	if p.journal != nil {
		p.result.Gaps = p.journal.publicGaps(rangeScope(p.Key, p.End), p.mayHideChanges)
		for _, series := range machine.KeySeries() {
			if err := p.findChanges(ctx, series, limit); err != nil {
				return err
			}
		}
	}
	return p.fillPage(p.prune(limit))
}

// mayHideChanges reports whether the missing history records in g could make this read of a past
// revision incorrect.
func (p *pastRange) mayHideChanges(g *kv.HistoryGap) bool {
	if g.Reason == kv.GapLost && g.From > p.Revision { // the cluster has continued with the keys from before the gap
		return false
	}
	// Check whether the missing records overlap the changes that the read must undo. The read
	// starts with the keys in memory, at revision p.base, and works back to p.Revision.
	return g.Series != kv.SeriesAdmin && g.To > p.Revision && g.From <= p.base
}

// prune deletes all but the smallest keys from p.keys; the parameter limit is the number of keys to
// retain. It returns the retained keys, sorted.
func (p *pastRange) prune(limit int) []string {
	keys := slices.Sorted(maps.Keys(p.keys))
	if len(keys) <= limit {
		return keys
	}
	for _, key := range keys[limit:] {
		delete(p.keys, key)
	}
	p.next = []byte(keys[limit])
	return keys[:limit]
}

// findChanges finds, for each key in the requested range, the first change after the requested
// revision p.Revision.
func (p *pastRange) findChanges(ctx context.Context, series machine.Series, limit int) error {
	f := newFilter(p.Key, p.End)
	f.minRevision = p.Revision + 1
	f.maxRevision = p.base
	s := p.journal.scan(ctx, series, f)
	defer s.close()
	recordChange := func(_ *block, block, _ int, c *change) error {
		rev := s.record.Mark.Revision
		k := p.keys[string(c.key)]
		if k == nil {
			k = new(pastKey)
			p.keys[string(c.key)] = k
		}
		hasEarlierChange := k.changed != 0 && k.changed < rev
		if hasEarlierChange {
			return nil
		}
		*k = pastKey{
			state:     c.prev,
			changed:   rev,
			omitted:   omission(p.journal.purges, rev, c),
			mayBeBusy: machine.MayBeBusy(&c.now.KeyValue),
			segment:   s.reader.segment,
			block:     block,
		}
		k.state.Key = nil
		if len(p.keys) > 2*limit {
			p.prune(limit)
			f.end = p.next
		}
		return nil
	}
	if p.next != nil {
		f.end = p.next
	}
	for {
		if err := s.next(); err != nil || s.record == nil {
			return err
		}
		if !f.hasRecord(&s.record.Mark) {
			continue
		}
		if err := s.changes(0, recordChange); err != nil {
			return err
		}
	}
}

// unknown returns why the journal cannot tell the state of the key k at the requested revision. It
// returns 0 if the state is known.
func (p *pastRange) unknown(k *pastKey) kv.Omission {
	switch {
	case k.state.Version == 0:
		// The key was created after the requested revision, but it may also have existed earlier.
		// Check whether its deletion could be among the records that the journal lacks.
		for _, g := range p.result.Gaps {
			mayContainKey := g.Series != kv.SeriesBusy || k.mayBeBusy
			if g.From < k.changed && mayContainKey {
				return kv.ValueInGap
			}
		}
		return 0
	case k.state.ModRevision > p.Revision: // the journal lacks the change that has written this version
		return kv.ValueInGap
	case k.state.ModRevision < p.Revision && p.maybeSkipped():
		return kv.ValueInGap
	case p.KeysOnly:
		return 0
	}
	return k.omitted
}

// maybeSkipped reports whether the requested revision may never have existed. A recovery, a restore
// or an import can skip revision numbers. The result is also true for revisions from before the
// history began.
func (p *pastRange) maybeSkipped() bool {
	return slices.ContainsFunc(p.result.Gaps, func(g kv.HistoryGap) bool { return g.Series == 0 && g.From <= p.Revision })
}

// fillPage adds the given keys to the result, until the page of results is full.
func (p *pastRange) fillPage(keys []string) error {
	var stored []*pastKey // with a value in the journal
	for _, name := range keys {
		k := p.keys[name]
		key := []byte(name)
		if p.memory.payload >= kv.HistoryPageBytes {
			p.next = key
			break
		}
		size := len(key)
		reason := p.unknown(k)
		switch {
		case reason != 0:
			p.result.Unknown = append(p.result.Unknown, kv.UnknownKey{Key: key, Reason: reason})
		case k.state.Version == 0:
			continue
		case p.KeysOnly:
			k.state.Key = key
		case k.changed != 0:
			k.state.Key = key
			stored = append(stored, k)
			size += k.state.size
		default:
			found, err := p.view.Range(&kv.Range{Key: key, Revision: p.base})
			if err != nil {
				return err
			}
			k.state.KeyValue = found.KVs[0]
			size += len(found.KVs[0].Value)
		}
		if err := p.memory.add(size); err != nil {
			return err
		}
	}
	if err := p.loadValues(stored); err != nil {
		return err
	}
	for _, name := range keys {
		k := p.keys[name]
		onPage := p.next == nil || name < string(p.next)
		existed := k.state.Version != 0
		if onPage && existed && p.unknown(k) == 0 {
			p.result.KVs = append(p.result.KVs, k.state.KeyValue)
		}
	}
	p.result.Next = p.next
	return nil
}

// loadValues reads the values of keys from the journal. It reads each block once.
func (p *pastRange) loadValues(keys []*pastKey) (err error) {
	slices.SortFunc(keys, func(a, b *pastKey) int {
		return cmp.Or(cmp.Compare(a.segment.name, b.segment.name), cmp.Compare(a.block, b.block))
	})
	var r *reader
	var b block
	defer func() {
		if r != nil {
			r.close()
		}
	}()
	for _, k := range keys {
		if r == nil || r.segment != k.segment {
			if r != nil {
				r.close()
			}
			r, err = p.journal.j.openReader(k.segment)
			if err != nil {
				return err
			}
			if err := r.loadHeaders(); err != nil {
				return err
			}
		}
		if h := &r.table[k.block]; b.header != h {
			b.header = h
			b.values = nil
		}
		if err := r.loadValues(&b); err != nil {
			return err
		}
		k.state.Value = append([]byte{}, b.value(&k.state)...)
	}
	return nil
}
