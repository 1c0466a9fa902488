package mvcc

import (
	"unsafe"

	"github.com/concord-kv/concord/kv"
)

const (
	// maxChainWalk limits the cost of moving a version, which needs a walk through the newer
	// versions of its key. If there are more, the version stays. It is the oldest one of its key,
	// so the compaction of the next one frees it.
	maxChainWalk = 128
	// stuckRevisions is the retry delay after a failed attempt to free a memory page. It is
	// measured in compacted revisions.
	stuckRevisions = 1024
	// Compaction defragments memory when more than 1/deadShare of the memory for keys and versions
	// is garbage. The value 7 limits the overhead to 17% without moving many records.
	deadShare = 7
	// Less garbage than minDeadBytes is not worth defragmenting.
	minDeadBytes = 2 * pageSize
	// When memory use exceeds Options.TightBytes, defragmentation starts early: as soon as
	// 1/tightDeadShare of the memory is garbage. Waiting longer could block writes at the memory
	// limit.
	tightDeadShare = 40
)

// compaction records the progress of freeing compacted history. Only the writer uses it.
type compaction struct {
	// A newly compacted revision passes through these fields; 0 means none:
	//   - queued: SetCompacted has stored it.
	//   - pending: it waits until no open view can read older revisions.
	queued, pending kv.Revision
	pendingEpoch    uint64
	// removeHistory may free the history before this revision; 0 means none.
	target kv.Revision

	// The revision at which the next call of removeHistory continues.
	next kv.Revision
	// nextVersion is the index of the key version at which removeHistory continues, among the
	// versions written at revision compaction.next.
	nextVersion int
	// withTombstones is true if removeHistory also frees tombstones in the revision that it is
	// working on, compaction.next.
	withTombstones bool
	prunedRevision kv.Revision // last revision that is done except for its tombstones

	// dead is the total size in bytes of the records that are no longer needed, in key pages and
	// version pages. It does not include pages that are already waiting to be freed.
	dead int64
	// The slot number of the memory page that compaction is emptying, or 0 for none.
	evacuating uint32
	// The position of the next record to move, in the memory page that compaction is emptying.
	offset uint32
	// stuck is true if a record could not be moved out of the memory page that compaction is
	// emptying.
	stuck bool
	// While a key is being moved, unmoved is its newest version that still refers to the old key
	// record, and movedKey is the new record. Otherwise unmoved is 0.
	unmoved, movedKey ref
	// If compaction finds no memory page to free, it stops searching for a while. It searches again
	// once there are retryAtDead bytes of garbage, or compaction has reached retryAtRevision.
	retryAtDead     int64
	retryAtRevision kv.Revision
}

// SetCompacted makes rev the oldest readable revision for all views that are opened
// from now on. It panics unless rev is above CompactRevision and at most Revision.
// CompactStep later frees the memory of older versions.
func (s *Store) SetCompacted(rev kv.Revision) {
	if rev <= s.CompactRevision() || rev > s.Revision() {
		panic("mvcc: SetCompacted with an invalid revision")
	}
	s.compacted.Store(int64(rev))
	s.compact.queued = rev
	s.advanceTarget()
}

// AwaitsViews reports whether CompactStep must wait for open views to close before it can free more
// memory. Only the writer may call it.
func (s *Store) AwaitsViews() bool { return s.compact.pending != 0 || s.retired.pages > 0 }

// advanceTarget allows removeHistory to free more compacted revisions, by raising s.compact.target.
// It does so only when no open read view can still access these revisions.
func (s *Store) advanceTarget() {
	c := &s.compact
	for range 2 {
		if c.pending == 0 {
			if c.queued == 0 {
				return
			}
			c.pending = c.queued
			c.queued = 0
			c.pendingEpoch = s.epochs.current.Load()
		}
		// Views that were opened in c.pendingEpoch or earlier may still read the compacted
		// revisions. Free these revisions only two epochs later, when all such views are closed
		// (epoch-based reclamation).
		for s.epochs.current.Load() < c.pendingEpoch+2 {
			if !s.epochs.advance() {
				return
			}
		}
		c.target = c.pending
		c.pending = 0
	}
}

// CompactStep does one step of freeing compacted history and defragmenting memory, and reports
// whether work remains. The argument is roughly how many records to process.
//
// Memory that a [View] uses is freed only after the View is closed.
func (s *Store) CompactStep(budget int) (more bool) {
	if s.tx.open {
		panic("mvcc: CompactStep during a transaction")
	}
	moreBefore := s.reclaim(budget)
	s.advanceTarget()
	moreHistory := s.removeHistory(&budget)
	moreHash := s.hash.shrink()
	for budget > 0 && s.chooseSparsePage() {
		s.evacuatePage(&budget)
	}
	evacuating := s.compact.evacuating != 0
	moreAfter := s.reclaim(retireBatch)
	s.counts.pinned.Store(s.retired.pages)
	moreToCompact := moreHistory || moreHash || evacuating
	return moreToCompact || moreBefore || moreAfter
}

// removeHistory frees the key versions that a compaction at s.compact.target has made unreadable.
func (s *Store) removeHistory(budget *int) (more bool) {
	c := &s.compact
	if c.unmoved != 0 {
		// A move must end first: it would walk into freed versions, and the old key record has an
		// outdated newest version.
		return true
	}
	var buf [1]uint64
	for c.next <= c.target {
		// final is false for c.target, the revision of the compaction. A watch can still start at
		// that revision, so everything written there must stay, even tombstones.
		final := c.next < c.target
		if !final && c.prunedRevision == c.next {
			return false
		}
		if final != c.withTombstones {
			c.nextVersion = 0
			c.withTombstones = final
		}
		entry := s.index.get(c.next)
		refs := s.entryRefs(entry, &buf)
		for ; c.nextVersion < len(refs); c.nextVersion++ {
			if *budget <= 0 {
				return true
			}
			*budget--
			s.removeSuperseded(ref(refs[c.nextVersion]), final)
		}
		c.nextVersion = 0
		if !final {
			c.prunedRevision = c.next
			return false
		}
		if entry&entryIsList != 0 {
			list := ref(entry & refMask)
			size := version{words: (*[8]uint64)(s.mem.at(list))}.size()
			s.mem.words(list)[0] |= flagDead
			s.freeBytes(list, size)
		}
		c.next++
		if c.next&offMask == 0 {
			s.index.dropBelow(s, c.next)
		}
		*budget--
		if *budget <= 0 {
			return true
		}
	}
	return false
}

// removeSuperseded frees the key version that version r has replaced. Pass final=true if r is older
// than the compacted revision.
func (s *Store) removeSuperseded(r ref, final bool) {
	v := s.version(r)
	if p := v.prev(); p != 0 {
		// The previous version is still readable if both versions were written at the compacted
		// revision itself. A watch can start at that revision, and must then receive both.
		stillReadable := !final && s.version(p).mod() == v.mod()
		if !stillReadable {
			v.setPrev(0)
			s.discardVersion(p)
		}
	}
	if !final || !v.tombstone() {
		return
	}
	// This version is a compacted tombstone. Free the whole key, unless it was written again.
	kr := v.key()
	k := s.key(kr)
	if k.newest() != r {
		return // removed together with the version that replaced it
	}
	key := k.bytes()
	s.hash.replace(s.hash.sum(key), kr, 0)
	s.tree.remove(key)
	s.discardVersion(r)
	s.freeKey(kr)
}

func (s *Store) discardVersion(r ref) {
	add(&s.counts.history, -s.version(r).size())
	add(&s.counts.versions, -1)
	s.freeVersion(r)
}

// chooseSparsePage selects the memory page with the lowest share of live records, so that
// compaction can move these records and free the page. It returns false if no page would free
// enough memory.
func (s *Store) chooseSparsePage() bool {
	c := &s.compact
	if c.evacuating != 0 {
		return true
	}
	total := s.mem.kindBytes[pageKeys].Load() + s.mem.kindBytes[pageVersions].Load()
	const maxLiveShare = 0.9 // a fuller page is not evacuated, unless it contains records and memory is tight
	best := uint32(0)
	share := maxLiveShare // the share of live data that a page must stay below to become the best one
	tolerated := total / deadShare
	if s.mem.isTight() {
		share = 1 - 1.0/tightDeadShare
		tolerated = total / tightDeadShare
	}
	searchIsDue := c.dead >= c.retryAtDead || c.next >= c.retryAtRevision
	records := c.dead > max(minDeadBytes, tolerated) && searchIsDue
	leaves, inners := s.tree.leaves.hasSparsePages(), s.tree.inners.hasSparsePages()
	if !records && !leaves && !inners {
		return false
	}
	for slot := uint32(1); slot < s.mem.slots; slot++ {
		p := s.mem.info(slot)
		unavailable := p.open || p.evacuating || p.retired
		if unavailable || p.maxRev >= int64(c.next) {
			continue
		}
		hasRecords := p.kind == pageKeys || p.kind == pageVersions
		switch {
		case hasRecords && records:
			if p.live == 0 {
				s.retireIfEmpty(slot)
				continue
			}
		case p.kind == pageLeaves && leaves:
		case p.kind == pageInners && inners:
		default:
			continue
		}
		live := float64(p.live) / float64(p.used)
		worthMoving := hasRecords || live < maxLiveShare
		if worthMoving && live < share {
			best = slot
			share = live
		}
	}
	if best == 0 {
		c.retryAtDead = c.dead + pageSize
		c.retryAtRevision = c.next + stuckRevisions
		s.tree.leaves.postponeSearch()
		s.tree.inners.postponeSearch()
		return false
	}
	c.evacuating = best
	c.offset = 0
	c.stuck = false
	c.retryAtDead = 0
	c.retryAtRevision = 0
	p := s.mem.info(best)
	p.evacuating = true
	switch p.kind {
	case pageLeaves:
		s.tree.leaves.dropFreeNodes(best)
	case pageInners:
		s.tree.inners.dropFreeNodes(best)
	}
	return true
}

// evacuatePage moves live records out of the memory page s.compact.evacuating, so that the page can
// be freed. One call handles at most *budget records.
func (s *Store) evacuatePage(budget *int) {
	c := &s.compact
	p := s.mem.info(c.evacuating)
	if p.retired || !p.evacuating { // all remaining records were freed in the meantime
		c.evacuating = 0
		return
	}
	for c.offset < p.used {
		if *budget <= 0 {
			return
		}
		*budget--
		r := ref(c.evacuating)<<offBits | ref(c.offset>>unitShift)
		size, moved := int64(0), true
		switch p.kind {
		case pageVersions:
			v := s.version(r)
			size = v.size()
			if v.head()&(flagDead|flagList) == 0 {
				moved = s.moveVersion(r, v, size)
			}
		case pageKeys:
			k := s.key(r)
			size = k.size()
			if k.words[0]&keyDead == 0 {
				s.moveKey(r, k, budget)
			}
			if c.unmoved != 0 {
				return // the next call continues with the same record
			}
		case pageLeaves:
			size = leafSize
			moved = s.tree.leaf(r).head&nodeLive == 0 || s.tree.moveLeaf(r)
		case pageInners:
			size = innerSize
			moved = s.tree.inner(r).head&nodeLive == 0 || s.tree.moveInner(r)
		}
		if !moved {
			c.stuck = true
		}
		c.offset += uint32(size)
	}
	if c.stuck {
		p.evacuating = false
		p.maxRev = int64(c.next) + stuckRevisions
	} else {
		s.retireIfEmpty(c.evacuating)
	}
	c.evacuating = 0
}

// moveVersion moves one version of a key to another memory page, and reports whether it could.
// Running reads may keep using the old copy.
func (s *Store) moveVersion(r ref, v version, size int64) bool {
	k := s.key(v.key())
	at := k.newest()
	var above version
	for steps := 0; at != r; steps++ {
		if at == 0 || steps == maxChainWalk {
			return false
		}
		above = s.version(at)
		at = above.prev()
	}
	to, p := s.survivors.alloc(size)
	s.survivors.maxRev = max(s.survivors.maxRev, int64(v.mod()))
	copy(unsafe.Slice((*byte)(p), size), unsafe.Slice((*byte)(unsafe.Pointer(v.words)), size))
	if above.words == nil {
		k.setNewest(to)
	} else {
		above.setPrev(to)
	}
	s.freeVersion(r)
	return true
}

// moveKey moves a key record to another memory page, and updates all references to it. Each version
// of the key counts towards the budget. If s.compact.unmoved is not 0 afterwards, the next call
// must be for the same record.
//
// Between the calls, older versions refer to the old record. That is safe, because readers use this
// reference only for the bytes and the hash of the key.
func (s *Store) moveKey(r ref, k keyRecord, budget *int) {
	c := &s.compact
	key := k.bytes()
	if k.words[1]&keySeparator != 0 {
		to, _ := writeKey(&s.keys, key, 0, keySeparator)
		s.tree.moveSeparator(key, r, to)
		s.freeKey(r)
		return
	}
	if c.unmoved == 0 {
		// The original stays unchanged, so reads that are in progress can keep using it.
		to, copied := writeKey(&s.keys, key, k.hash(), 0)
		copied.setNewest(k.newest())
		s.hash.replace(s.hash.sum(key), r, to)
		s.tree.moveKey(key, r, to)
		c.unmoved = k.newest()
		c.movedKey = to
	}
	for {
		v := s.version(c.unmoved) // the caller has charged the first one
		v.setKey(c.movedKey)
		c.unmoved = v.prev()
		if c.unmoved == 0 {
			s.freeKey(r)
			return
		}
		if *budget <= 0 {
			return
		}
		*budget--
	}
}
