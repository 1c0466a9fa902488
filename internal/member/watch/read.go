package watch

import (
	"math"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/sys/bounds"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// These constants limit how many events and bytes a watch reads from the store at a time. They are
// low, so that each read finishes quickly and releases its snapshot of the store.
const (
	maxReadEvents = 1024
	maxReadBytes  = 1 << 20
)

const (
	// unreservedBytes is how many bytes of events a watch may read before it must reserve memory
	// with [kv.WatchRequest.Reserve].
	unreservedBytes = 16 << 10
	// eventOverhead is the approximate memory in bytes of an event without its keys and values.
	eventOverhead = 150
)

// revisions is a set of revisions that a watch has to read.
type revisions struct {
	from, to kv.Revision   // the first and the last one
	list     []kv.Revision // all of them in ascending order; nil means each revision from the first to the last one
}

func (r revisions) count() int {
	if r.list != nil {
		return len(r.list)
	}
	return int(r.to - r.from + 1)
}

// after returns the revisions above last.
func (r revisions) after(last kv.Revision) revisions {
	r.from = max(r.from, last+1)
	for len(r.list) > 0 && r.list[0] <= last {
		r.list = r.list[1:]
	}
	return r
}

// upTo returns the revisions in r that are <= last.
func (r revisions) upTo(last kv.Revision) revisions {
	r.to = min(r.to, last)
	for len(r.list) > 0 && r.list[len(r.list)-1] > last {
		r.list = r.list[:len(r.list)-1]
	}
	return r
}

// each calls read for each range of consecutive revisions in r, until read returns false.
func (r revisions) each(read func(from, to kv.Revision) (more bool, err error)) error {
	if r.list == nil {
		_, err := read(r.from, r.to)
		return err
	}
	for _, rev := range r.list {
		if more, err := read(rev, rev); !more || err != nil {
			return err
		}
	}
	return nil
}

// readChanged delivers the changes of the watched keys since the previous call.
func (w *Watch) readChanged() (more bool, err error) {
	w.pace.busy = false
	var buf [16]kv.Revision // usually sufficient
	revs, complete := w.watcher.TakeRevisions(buf[:0])
	if len(revs) == 0 {
		return true, nil
	}
	r := revisions{from: revs[0], to: revs[len(revs)-1]}
	if complete {
		r.list = revs
	}
	return w.read(r.after(w.next - 1)) // earlier revisions were delivered already
}

// read delivers all changes of the revisions r. more is false if the handler has stopped the watch.
func (w *Watch) read(r revisions) (more bool, err error) {
	if r.from > r.to {
		return true, nil
	}
	defer w.set.clearUnread(w)
	for r.from <= r.to {
		w.set.setUnread(w, r.from)
		events, last, more, err := w.deliverNext(r)
		if !more || err != nil {
			return false, err
		}
		if events > 0 {
			w.pace.delivered(min(events, r.count()), time.Since(w.set.created))
			w.report(observe.WatchDispatched, events, r.to-last)
		}
		r = r.after(last)
		w.reported = max(w.reported, last)
		w.next = max(w.next, r.from)
	}
	return true, nil
}

// OrderedHandler is a [kv.WatchHandler] that orders events across several watches. A watch may
// therefore have to wait until other watches have delivered earlier revisions.
type OrderedHandler interface {
	// Admit blocks until it is the calling watch's turn to deliver events of the revisions [from,
	// to]. It returns the highest of these revisions that the watch may deliver now. The watch must
	// already have delivered all its earlier events.
	Admit(from, to kv.Revision) kv.Revision
}

// deliverNext passes the next events to the handler. It returns the number of events and the last
// revision that it has read.
func (w *Watch) deliverNext(r revisions) (events int, last kv.Revision, more bool, err error) {
	limit := readLimit{last: r.to, reserved: math.MaxInt64}
	if w.req.Reserve != nil {
		limit.reserved = unreservedBytes
	}
	events, more, err = w.deliverRead(r, &limit)
	if err != nil || !limit.exceeded() {
		return events, limit.last, more, err
	}
	if h, ok := w.handler.(OrderedHandler); ok { // before the reservation, because the other watches may need this memory
		r = r.upTo(h.Admit(r.from, r.to))
	}
	// The events are so large that deliverRead has only measured them. Reserve memory for them, and
	// then read them again.
	release, err := w.req.Reserve(w.ctx, limit.memory())
	if err != nil {
		return 0, 0, false, err
	}
	defer release()
	limit = readLimit{last: r.to, reserved: math.MaxInt64} // the history of these revisions does not change
	events, more, err = w.deliverRead(r, &limit)
	return events, limit.last, more, err
}

// deliverRead reads the events of the revisions r, and passes them to the watch's handler. It does
// not deliver them if they need more memory than was reserved for this read.
func (w *Watch) deliverRead(r revisions, limit *readLimit) (events int, more bool, err error) {
	if h, ok := w.handler.(kv.SharedWatchHandler); ok {
		return w.deliverShared(h, r, limit)
	}
	return w.deliverBatches(r, limit)
}

// readLimit ends a history read after maxReadEvents or maxReadBytes, but never within a revision.
type readLimit struct {
	reserved     int64       // memory in bytes for the copies of the events
	last         kv.Revision // last revision of the read
	ended        bool        // the limit has ended the read
	events, size int
	rev          kv.Revision // revision of the last event
}

// admit counts a watch event of the given size towards the limits of one read. skip is true if the
// caller must not copy the event. more is false if the caller must stop reading.
func (l *readLimit) admit(rev kv.Revision, bytes int) (skip, more bool) {
	isFull := l.events >= bounds.WatchBatch.Or(maxReadEvents) || l.size >= maxReadBytes
	if isFull && rev != l.rev {
		l.last = rev - 1
		l.ended = true
		return true, false
	}
	l.rev = rev
	l.events++
	l.size += bytes
	return l.exceeded(), true
}

func (l *readLimit) memory() int64  { return int64(l.size) + int64(l.events)*eventOverhead }
func (l *readLimit) exceeded() bool { return l.memory() > l.reserved }

// eventLists contains slices for deliverShared, so that a wake-up of a watch allocates no slice.
var eventLists = sync.Pool{New: func() any { return new([]*kv.SharedEvent) }}

// deliverShared reads the watch's events in the revisions r, and passes them all to h.TakeEvents in
// one call. Other watches can share the same copies of these events.
func (w *Watch) deliverShared(h kv.SharedWatchHandler, r revisions, limit *readLimit) (events int, more bool, err error) {
	list := eventLists.Get().(*[]*kv.SharedEvent)
	defer func() {
		clear(*list)
		*list = (*list)[:0]
		eventLists.Put(list)
	}()
	if err = w.readShared(list, r, limit); err != nil || limit.exceeded() {
		return 0, false, err
	}
	w.reportLag(r.to - limit.last)
	if len(*list) == 0 {
		return 0, true, nil
	}
	more = h.TakeEvents(*list)
	w.restartIdleTimer()
	return len(*list), more, nil
}

func (w *Watch) readShared(list *[]*kv.SharedEvent, r revisions, limit *readLimit) error {
	view := w.set.state.ViewAs(w.caller)
	defer view.Close()
	return r.each(func(from, to kv.Revision) (more bool, err error) {
		err = view.SharedChanges(from, to, &w.req, limit.admit, func(ev *kv.SharedEvent) bool {
			*list = append(*list, ev)
			return true
		})
		return !limit.ended, err
	})
}

// deliverBatches reads the changes of the revisions r, and passes them to the watch's handler in
// one batch per revision. It returns the number of delivered events.
func (w *Watch) deliverBatches(r revisions, limit *readLimit) (events int, more bool, err error) {
	var buf [1]kv.WatchBatch // usually sufficient
	batches, err := w.readBatches(buf[:0], r, limit)
	if err != nil || limit.exceeded() {
		return 0, false, err
	}
	w.reportLag(r.to - limit.last)
	for i, b := range batches {
		b.More = i < len(batches)-1
		if !w.take(b) {
			return 0, false, nil
		}
		events += len(b.Events)
	}
	return events, true, nil
}

func (w *Watch) readBatches(batches []kv.WatchBatch, r revisions, limit *readLimit) (_ []kv.WatchBatch, err error) {
	view := w.set.state.ViewAs(w.caller)
	defer view.Close()
	err = r.each(func(from, to kv.Revision) (more bool, err error) {
		err = view.Changes(from, to, &w.req, limit.admit, func(rev kv.Revision, ev kv.Event) bool {
			if i := len(batches) - 1; i < 0 || batches[i].Revision != rev {
				batches = append(batches, kv.WatchBatch{Revision: rev})
			}
			b := &batches[len(batches)-1]
			b.Events = append(b.Events, ev)
			return true
		})
		return !limit.ended, err
	})
	return batches, err
}

func (w *Watch) reportLag(lag kv.Revision) {
	if lag > 0 {
		w.report(observe.WatchLagging, 0, lag)
	}
}
