// Package watch serves the watches of a member. Each watch reads its events from the store's
// revision history, and then sleeps until a watched key changes. A slow client does not keep old
// revisions in memory.
package watch

import (
	"context"
	"errors"
	"iter"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/internal/member/access"
	"github.com/concord-kv/concord/internal/state/mvcc"
	"github.com/concord-kv/concord/internal/sys/stack"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// Watch is an open watch on a key range. An idle watch can be "parked": it then has no goroutine
// until the next event.
//
// Keep a Watch small, and in a single allocation. A server can have very many watches, and the
// garbage collector scans them all.
type Watch struct {
	// Set when the watch is created, then read only.
	set     *Set
	ctx     context.Context
	req     kv.WatchRequest
	handler kv.WatchHandler
	wake    chan struct{} // nil for a watch that parks

	state             atomic.Int32 // running, woken or parked
	progressRequested atomic.Bool
	// These fields allow removing this watch from its [Set] without a search. The first is its
	// index in Set.open. The second is its index in Set.unread plus 1, or 0 if it is not in that
	// slice. Set.mu guards both.
	position, unreadPosition int32

	// Owned by the goroutine that runs the watch.

	caller  *kv.Caller // nil if the caller may read all keys
	watcher mvcc.Watcher
	signals signals
	pace    pace
	next    kv.Revision // the first revision that was not delivered
	// reported is the last revision whose events were all delivered. It does not exceed the current
	// revision, even if the watch starts at a future revision.
	reported kv.Revision
}

// signals contains the channels and the timer that can wake a watch when no key has changed.
type signals struct {
	stopped  <-chan struct{} // closed when the member no longer serves requests
	replaced <-chan struct{} // closed when a snapshot has replaced the state
	rights   <-chan struct{} // closed when access rights have changed since the last check
	idle     *idleTimer      // nil if the client did not request periodic progress notifications
}

// idleTimer wakes a watch that has delivered nothing for the interval of progress notifications.
type idleTimer struct {
	since time.Time // last delivery
	timer *time.Timer
}

// States of a watch.
const (
	running int32 = iota // nothing has happened since the watch last started to look for events
	woken                // something has happened: the watch looks again
	parked               // no goroutine runs the watch
)

// errParked means that the watch now waits for events without a goroutine. After this error, the
// caller must not access the watch, because another goroutine may already run it.
var errParked = errors.New("watch is parked")

// Events returns the events of a watch as an iterator. The watch runs on the caller's goroutine.
// The iterator yields no error when ctx ends.
func (s *Set) Events(ctx context.Context, r kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	return func(yield func(kv.WatchBatch, error) bool) {
		w := &Watch{set: s, ctx: ctx, req: r, handler: kv.WatchHandlerFunc(yield), wake: make(chan struct{}, 1)}
		if err := w.deliver(); err != nil && ctx.Err() == nil {
			yield(kv.WatchBatch{}, err)
		}
	}
}

// New returns a watch that passes its events to h. The watch starts when [Watch.Wake] is called.
func (s *Set) New(ctx context.Context, r kv.WatchRequest, h kv.WatchHandler) *Watch {
	w := &Watch{set: s, ctx: ctx, req: r, handler: h}
	w.state.Store(parked)
	return w
}

// Wake makes the watch look for new events. It does not block, because it is called by the
// goroutine that applies entries.
func (w *Watch) Wake() {
	if w.wake == nil {
		previous := w.state.Swap(woken)
		if previous == parked {
			w.set.woken.add(w)
		}
		return
	}
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

func (w *Watch) AskProgress() (first bool) {
	first = !w.progressRequested.Swap(true)
	w.Wake()
	return first
}

// Defer calls f after the other watches that are waiting to deliver events have run, so that the
// events can be sent together. At most maxDeferral watches run first. f may block.
//
// If no watch is waiting, Defer returns false and never calls f.
func (w *Watch) Defer(f func()) bool { return w.set.woken.addDeferred(f) }

func (w *Watch) run() {
	stack.Grow()
	if err := w.deliver(); err != nil && err != errParked {
		w.handler.Take(kv.WatchBatch{}, err)
	}
}

// deliver passes events to the handler. It returns nil if the handler stops the watch, errParked if
// the watch now waits without a goroutine, and another error if the watch fails.
func (w *Watch) deliver() (err error) {
	started := w.signals.replaced != nil
	if !started {
		if w.caller, err = w.set.member.AdmitWatch(w.ctx, &w.req); err != nil {
			return err
		}
	}
	defer func() { // also if the handler panics
		if err != errParked {
			w.close()
		}
	}()
	if !started {
		if more, err := w.start(); !more || err != nil {
			return err
		}
	}
	return w.follow()
}

// start registers the watch. It delivers an empty first batch, and then the past events from the
// start revision on. It returns more=false if the receiver of the events has stopped the watch.
func (w *Watch) start() (more bool, err error) {
	rev, compacted := w.register()
	w.set.add(w)
	w.signals.stopped = w.set.member.Stopped()
	if w.req.Progress > 0 {
		w.signals.idle = &idleTimer{timer: time.AfterFunc(w.req.Progress, w.Wake)}
	}
	w.report(observe.WatchCreated, 0, 0)
	w.next = w.req.Start
	if w.next == 0 {
		w.next = rev + 1
	}
	if w.next < compacted || w.next < 0 {
		return false, &kv.CompactedError{Compacted: compacted}
	}
	w.reported = min(rev, w.next-1)
	if !w.take(kv.WatchBatch{Revision: w.reported}) {
		return false, nil
	}
	return w.read(revisions{from: w.next, to: rev})
}

func (w *Watch) close() {
	w.watcher.Close()
	w.set.remove(w)
	if t := w.signals.idle; t != nil {
		t.timer.Stop()
	}
	w.report(observe.WatchCancelled, 0, 0)
}

// register subscribes the watch to future changes of its keys. It returns the store's current
// revision and compaction revision. Changes up to the current revision might not wake the watch.
func (w *Watch) register() (rev, compacted kv.Revision) {
	w.signals.replaced = w.set.state.Watch(&w.watcher, &w.req, w)
	view := w.set.state.View()
	defer view.Close()
	return view.Header().Revision, view.CompactRevision()
}

// checkRights returns an error if the caller may no longer watch.
func (w *Watch) checkRights() error {
	if w.caller == nil {
		return nil
	}
	if access.Expired(w.set.state, w.caller.Token) {
		return kv.ErrInvalidAuthToken
	}
	rights := w.set.state.AuthChanged()
	if rights == w.signals.rights && !trust.IsExternal(w.caller) { // external logins change too often to wake all watches
		return nil
	}
	w.signals.rights = rights // before the check, so that no change is missed
	view := w.set.state.ViewAs(w.caller)
	defer view.Close()
	return view.AuthorizeWatch(&w.req)
}

// follow waits for new events and passes them to the watch's [kv.WatchHandler]. It returns nil when
// that handler asks to stop the watch.
func (w *Watch) follow() error {
	progress := false
	for {
		// Mark the watch as running before it reads events. An event that arrives during the read
		// then wakes the watch again, and is not missed.
		w.state.Store(running)
		switch {
		case w.ctx.Err() != nil:
			return w.ctx.Err()
		case isClosed(w.signals.stopped):
			return w.set.member.StopReason()
		case isClosed(w.signals.replaced): // continue with the history of the new state
			w.skipUnchanged()
			w.watcher.Close()
			rev, _ := w.register()
			if more, err := w.read(revisions{from: w.next, to: rev}); !more || err != nil {
				return err
			}
			continue
		}
		if err := w.checkRights(); err != nil {
			return err
		}
		progress = progress || w.takeProgressRequest()
		if more, err := w.deliverNew(progress); !more || err != nil {
			return err
		}
		if progress { // there may be further requests
			progress = false
			continue
		}
		var err error
		progress, err = w.wait()
		if err != nil {
			return err
		}
	}
}

// skipUnchanged moves w.next past the revisions that did not change the watched keys, so that the
// watch does not fail if a new snapshot lacks them.
//
// It also clears the watch's list of undelivered revisions. The caller must therefore read every
// revision from w.next on.
func (w *Watch) skipUnchanged() {
	next := w.watcher.NotifiedRevision() + 1
	undelivered, _ := w.watcher.TakeRevisions(nil)
	if len(undelivered) > 0 {
		next = undelivered[0]
	}
	w.next = max(w.next, next)
}

// isClosed reports whether c is closed, without taking the channel's internal lock. A select on
// several channels would take that lock, and all watches would contend for it.
func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// wait waits for new events, and reports whether the client has asked for a progress notification.
// If it returns errParked, the caller must stop running the watch.
func (w *Watch) wait() (progress bool, err error) {
	// A watch without a wake channel has no goroutine of its own. It returns errParked instead of
	// blocking.
	if w.wake == nil {
		// If the watched keys change rapidly, pause the watch, so that its next response combines
		// several revisions.
		if w.pace.busy {
			isPaused := w.set.woken.pause(w)
			if isPaused {
				// Release the goroutine, but leave w.state unchanged, so that [Watch.Wake] cannot
				// resume the watch before its pause ends.
				return false, errParked
			}
		}
		isParked := w.state.CompareAndSwap(running, parked)
		if isParked {
			return false, errParked
		}
		return false, nil // the watch was woken while it ran, so it must look for events again
	}
	select {
	case <-w.ctx.Done():
	case <-w.wake:
	case <-w.req.ProgressRequests:
		progress = true
	}
	return progress, nil
}

func (w *Watch) takeProgressRequest() bool {
	select {
	case <-w.req.ProgressRequests:
		return true
	default:
		return w.progressRequested.Swap(false)
	}
}

// deliverNew delivers new events, then a progress notification if one is requested or due.
func (w *Watch) deliverNew(progress bool) (more bool, err error) {
	// Get the revision for the progress notification before delivering events. This ensures that
	// the client has all events up to that revision first.
	rev := w.watcher.NotifiedRevision()
	if more, err := w.readChanged(); !more || err != nil {
		return more, err
	}
	if !progress && !w.isProgressDue() {
		return true, nil
	}
	w.reported = max(rev, w.reported)
	return w.take(kv.WatchBatch{Revision: w.reported}), nil
}

// isProgressDue reports whether the watch has delivered nothing for its interval of progress
// notifications.
func (w *Watch) isProgressDue() bool {
	t := w.signals.idle
	return t != nil && time.Since(t.since) >= w.req.Progress
}

func (w *Watch) take(b kv.WatchBatch) (more bool) {
	more = w.handler.Take(b, nil)
	w.restartIdleTimer()
	return more
}

func (w *Watch) restartIdleTimer() {
	if t := w.signals.idle; t != nil {
		t.since = time.Now()
		t.timer.Reset(w.req.Progress)
	}
}

// report reports to observers that the watch has delivered events. lag is the number of revisions
// that the watch still has to read.
func (w *Watch) report(kind observe.WatchKind, events int, lag kv.Revision) {
	if f := w.set.events.Load().Watch; f != nil {
		f(observe.Watch{Kind: kind, Streams: int(w.set.state.WatcherCount()), Events: events, Revision: int64(w.reported), Lag: int64(lag)})
	}
}
