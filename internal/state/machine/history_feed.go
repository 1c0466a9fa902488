package machine

import (
	"slices"
	"sync"

	"github.com/concord-kv/concord/internal/state/mvcc"
	"github.com/concord-kv/concord/kv"
)

const (
	// These constants limit one [Batch] of events for the journal. batchEventBytes limits the size
	// of the events themselves. batchWrittenBytes limits the size of the changed keys and values. A
	// batch is full when it reaches either limit.
	batchEventBytes   = 256 << 10
	batchWrittenBytes = 8 << 20
	// maxFeedBytes limits the total size of the events that wait in a [Feed]. Above this size, the
	// feed drops new events.
	maxFeedBytes = 12 << 20
	// maxRetainedBytes limits the memory of changes that wait to be written to the journal on disk.
	// Compaction cannot free these changes. Above the limit, the oldest waiting changes are
	// dropped.
	maxRetainedBytes = 256 << 20
)

// FeedPosition identifies a point in the event stream of a [Feed]. It holds the store's revision
// and the metadata of the change history at that point.
type FeedPosition struct {
	History *History
	// Last contains the marks of the newest records.
	Last     Marks
	Revision kv.Revision
}

// Batch contains consecutive events for the journal. The journal's settings ([History]) are the
// same for all of them.
type Batch struct {
	// Before and After are the positions in the [Feed] before the first and after the last event of
	// the batch.
	Before, After FeedPosition

	events  []byte
	count   int64
	written int64 // size of the changed keys and values
	view    mvcc.View
	hasView bool
	change  mvcc.Change
}

// Changes calls yield for each key that was changed at revision rev, which must belong to the
// batch; see [mvcc.View.RevisionChanges].
func (b *Batch) Changes(rev kv.Revision, yield func(c *mvcc.Change)) {
	b.view.RevisionChanges(rev, &b.change, yield)
}

// Close releases the batch.
func (b *Batch) Close() { b.view.Close() }

// Feed is a queue of events from the state machine to the journal. A full Feed drops events, so the
// state machine never waits. A Feed is safe for concurrent use.
//
// Events contain no keys or values. The journal reads that data from the store, where the Feed
// protects it from compaction.
type Feed struct {
	m     *Machine
	ready chan struct{}

	mu       sync.Mutex
	batches  []*Batch
	position FeedPosition
	backlog  Backlog
	disables []Disable
}

// Backlog measures the events in a [Feed] that the journal has not read yet. Events is their
// number, and EventBytes is their size. WrittenBytes is the size of the changed keys and values.
type Backlog struct{ Events, EventBytes, WrittenBytes int64 }

// Large reports whether so much data waits in the [Feed] that the journal should read it without
// delay.
func (b Backlog) Large() bool {
	return b.EventBytes > maxFeedBytes/8 || b.WrittenBytes > 4*batchWrittenBytes
}

func (b *Backlog) add(batch *Batch, sign int64) {
	b.Events += sign * batch.count
	b.EventBytes += sign * int64(len(batch.events))
	b.WrittenBytes += sign * batch.written
}

// OpenFeed creates the queue through which m passes its history events to the journal. Call it
// once, before m applies any log entry or snapshot. If it is never called, m discards these events.
func (m *Machine) OpenFeed() *Feed {
	m.feed = &Feed{m: m, ready: make(chan struct{}, 1), position: m.feedPosition()}
	return m.feed
}

// add queues a copy of the events in b for the change history, and advances the feed to the given
// position. If b is nil, only the position changes.
func (f *Feed) add(b *Batch, after FeedPosition) {
	if f == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.position = after
	if len(f.batches) == 0 {
		select {
		case f.ready <- struct{}{}:
		default:
		}
	}
	if b == nil || f.backlog.EventBytes > maxFeedBytes {
		return
	}
	var open *Batch
	if n := len(f.batches); n > 0 {
		open = f.batches[n-1]
	}
	if open == nil || !open.canAppend(b) {
		open = &Batch{Before: b.Before}
		f.batches = append(f.batches, open)
	}
	open.After = after
	open.events = append(open.events, b.events...)
	open.count += b.count
	open.written += b.written
	f.backlog.add(b, 1)
}

func (b *Batch) canAppend(next *Batch) bool {
	if b.hasView { // the view does not contain later revisions
		return false
	}
	consecutive := b.After == next.Before
	full := len(b.events) > batchEventBytes || b.written > batchWrittenBytes
	return consecutive && !full
}

// retainChanges keeps in memory the changes that are not yet written to the history on disk. Call
// it before a compaction or a restore, which would otherwise discard them. If they exceed
// maxRetainedBytes, it drops the oldest.
func (m *Machine) retainChanges() {
	m.flushEvents()
	f := m.feed
	if f == nil {
		return
	}
	f.mu.Lock()
	for _, b := range slices.Backward(f.batches) {
		if b.hasView {
			break
		}
		b.view = m.store.View()
		b.hasView = true
	}
	f.mu.Unlock()
	f.Shed(maxRetainedBytes)
}

// Shed drops the oldest queued batches of events, because they can prevent the store from freeing
// old values. It stops when the remaining batches keep at most limit bytes of such data in memory.
func (f *Feed) Shed(limit int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	retained := int64(0)
	for _, b := range f.batches {
		if b.hasView {
			retained += b.written
		}
	}
	for retained > limit {
		b := f.removeFirst()
		retained -= b.written
		b.Close()
	}
}

// Discard drops all waiting events.
func (f *Feed) Discard() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for len(f.batches) > 0 {
		f.removeFirst().Close()
	}
}

func (f *Feed) removeFirst() *Batch {
	b := f.batches[0]
	f.batches = slices.Delete(f.batches, 0, 1)
	f.backlog.add(b, -1)
	return b
}

// Ready returns a channel that wakes the reader of the feed. The channel receives a value when an
// empty feed gets new events or a new [FeedPosition].
func (f *Feed) Ready() <-chan struct{} { return f.ready }

// Waiting returns the number and the total size of the event batches that are queued in f.
func (f *Feed) Waiting() (batches int, b Backlog) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.batches), f.backlog
}

// Take removes the oldest batch of events from the queue and returns it, or nil. It also returns
// the reader's new position. The caller must close the batch.
func (f *Feed) Take() (*Batch, FeedPosition) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.batches) == 0 {
		return nil, f.position
	}
	b := f.removeFirst()
	if !b.hasView {
		f.m.storeMu.RLock()
		b.view = f.m.store.View()
		b.hasView = true
		f.m.storeMu.RUnlock()
	}
	if len(f.batches) == 0 {
		// The queue is now empty, so move the reader past any events that were dropped.
		return b, f.position
	}
	return b, b.After
}

// Disable records who has turned off the change history, and when. Turning it off deletes the
// history. The journal stores a Disable as JSON, outside of the replicated state.
type Disable struct {
	Index    kv.Index    `json:"index"`
	Revision kv.Revision `json:"revision"`
	Wall     int64       `json:"wall"`
	Author   kv.Author   `json:"author"`
}

func (m *Machine) announceDisable() {
	if f, r := m.feed, &m.recorder; f != nil {
		author := DecodeAuthor(append(appendBytes(nil, r.shownUser), r.trailer...))
		f.mu.Lock()
		defer f.mu.Unlock()
		f.disables = append(f.disables, Disable{Index: m.applied.index, Revision: m.store.Revision(), Wall: r.wall, Author: author})
	}
}

// TakeDisables returns one [Disable] for each command that has turned the journal off since the
// last call of TakeDisables.
func (f *Feed) TakeDisables() (all []Disable) {
	f.mu.Lock()
	defer f.mu.Unlock()
	all = f.disables
	f.disables = nil
	return all
}

// CompactRevision returns the oldest revision that the state machine has in memory.
func (f *Feed) CompactRevision() kv.Revision { return f.m.CompactRevision() }
