package machine

import (
	"slices"
	"sync"

	"github.com/concord-kv/concord/internal/state/mvcc"
	"github.com/concord-kv/concord/kv"
)

const (
	// A batch receives no more events if it has this many bytes of events, or of changed keys and values.
	batchEventBytes   = 256 << 10
	batchWrittenBytes = 8 << 20
	// maxFeedBytes limits the memory for events. The feed drops further events.
	maxFeedBytes = 12 << 20
	// maxRetainedBytes limits the size of the compacted changes that the views of waiting batches retain.
	maxRetainedBytes = 256 << 20
)

// FeedPosition is the state of the history between two events.
type FeedPosition struct {
	History *History
	// Last contains the marks of the newest records.
	Last     Marks
	Revision kv.Revision
}

// Batch contains consecutive events with the same [History].
type Batch struct {
	// Before and After are the positions before the first and after the last event.
	Before, After FeedPosition

	events  []byte
	count   int64
	written int64 // size of the changed keys and values
	view    mvcc.View
	hasView bool
	change  mvcc.Change
}

// Changes calls yield for each key that a revision of the batch has changed; see [mvcc.View.RevisionChanges].
func (b *Batch) Changes(rev kv.Revision, yield func(c *mvcc.Change)) {
	b.view.RevisionChanges(rev, &b.change, yield)
}

// Close releases the batch.
func (b *Batch) Close() { b.view.Close() }

// Feed passes events from the state machine to the journal. The state machine never waits for the journal:
// if the journal is too slow, the feed drops events. Any goroutine may call its methods.
//
// The events do not contain keys or values. The journal reads these from a view, which the feed opens before
// the next compaction.
type Feed struct {
	m     *Machine
	ready chan struct{}

	mu       sync.Mutex
	batches  []*Batch
	position FeedPosition
	backlog  Backlog
	disables []Disable
}

// Backlog describes the events that wait in a [Feed].
type Backlog struct{ Events, EventBytes, WrittenBytes int64 }

// Large reports whether the feed is so full that its reader must hurry.
func (b Backlog) Large() bool {
	return b.EventBytes > maxFeedBytes/8 || b.WrittenBytes > 4*batchWrittenBytes
}

func (b *Backlog) add(batch *Batch, sign int64) {
	b.Events += sign * batch.count
	b.EventBytes += sign * int64(len(batch.events))
	b.WrittenBytes += sign * batch.written
}

// OpenFeed returns the feed of m. It must be called once, before the first entry or snapshot. Without a feed,
// the machine discards the events.
func (m *Machine) OpenFeed() *Feed {
	m.feed = &Feed{m: m, ready: make(chan struct{}, 1), position: m.feedPosition()}
	return m.feed
}

// add copies the events of b, which can be nil. after is the position after them.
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

// canAppend reports whether the events of next can be added to b.
func (b *Batch) canAppend(next *Batch) bool {
	if b.hasView { // the view does not contain later revisions
		return false
	}
	consecutive := b.After == next.Before
	full := len(b.events) > batchEventBytes || b.written > batchWrittenBytes
	return consecutive && !full
}

// retainChanges opens a view for all waiting events. It must be called before their revisions become unreadable.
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

// Shed drops the oldest batches until the others retain at most limit bytes of compacted changes.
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

// Ready returns a channel that receives a value if the position changes while no events wait.
func (f *Feed) Ready() <-chan struct{} { return f.ready }

// Waiting returns the number of waiting batches, and their size.
func (f *Feed) Waiting() (batches int, b Backlog) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.batches), f.backlog
}

// Take removes the oldest batch, which the caller must close, or returns nil. It also returns the position that
// the caller has reached after this batch, including dropped events.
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
		return b, f.position
	}
	return b, b.After
}

// Disable describes a command that has deleted the history. It is not part of the replicated state.
// The journal stores it as JSON.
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

// TakeDisables returns the commands that have deleted the history since the last call.
func (f *Feed) TakeDisables() (all []Disable) {
	f.mu.Lock()
	defer f.mu.Unlock()
	all = f.disables
	f.disables = nil
	return all
}

// CompactRevision returns the oldest revision that the state machine has in memory.
func (f *Feed) CompactRevision() kv.Revision { return f.m.CompactRevision() }
