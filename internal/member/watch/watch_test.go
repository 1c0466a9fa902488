package watch

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
	"github.com/concord-kv/concord/test/harness/need"
)

// testMember is a member that admits all watches.
type testMember struct {
	*Set
	t     *testing.T
	state *machine.Machine
	index uint64 // of the last entry
}

func newTestMember(t *testing.T) *testMember {
	m := &testMember{t: t, state: machine.New(machine.Options{}), index: 1}
	m.state.Bootstrap(1, []kv.Member{{ID: 1, Name: "n1"}})
	m.Set = NewSet(m, m.state, new(observe.Hub))
	t.Cleanup(m.state.Close)
	return m
}

func (m *testMember) AdmitWatch(context.Context, *kv.WatchRequest) (*kv.Caller, error) {
	return nil, nil
}

func (m *testMember) Stopped() <-chan struct{} { return nil }

func (m *testMember) StopReason() error { return kv.ErrClosed }

// put writes keys in one log entry, each at its own revision. It returns the last revision.
func (m *testMember) put(keys ...string) kv.Revision {
	m.t.Helper()
	m.index++
	commands, results := make([][]byte, len(keys)), make([]any, len(keys))
	for i, key := range keys {
		commands[i] = machine.EncodeTxn(nil, &kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: []byte(key), Value: []byte("v")}}})
	}
	m.state.Apply(machine.Position{Index: m.index, Term: 1, Now: int64(m.index)}, commands, results)
	for i, result := range results {
		if err, failed := result.(error); failed {
			m.t.Fatalf("put %q: %v", keys[i], err)
		}
	}
	return m.state.Status().Revision
}

// waitParked waits until this number of watches is open and all of them are parked: they use no
// goroutine.
func (m *testMember) waitParked(want int) {
	m.t.Helper()
	for deadline := time.Now().Add(time.Minute); ; runtime.Gosched() {
		open, parked := m.Parked()
		if open == want && parked == want {
			return
		}
		if time.Now().After(deadline) {
			m.t.Fatalf("%d watches are open and %d are parked, want %d", open, parked, want)
		}
	}
}

// testHandler is the handler of a watch. It reports an error if calls overlap, or if a call follows
// the call that ends the watch.
type testHandler struct {
	*Watch
	t       *testing.T
	started chan struct{}       // closed by the first call
	end     chan error          // receives the error that ends the watch
	batch   func(kv.WatchBatch) // called for each batch after the first call

	running, ended atomic.Bool
	isStarted      bool
}

// watch starts a watch, and waits until it has started.
func (m *testMember) watch(ctx context.Context, r kv.WatchRequest, batch func(kv.WatchBatch)) *testHandler {
	m.t.Helper()
	h := &testHandler{t: m.t, batch: batch, started: make(chan struct{}), end: make(chan error, 1)}
	h.Watch = m.New(ctx, r, h)
	h.Wake()
	select {
	case <-h.started:
	case err := <-h.end:
		m.t.Fatalf("the watch did not start: %v", err)
	}
	return h
}

func (h *testHandler) Take(b kv.WatchBatch, err error) bool {
	if h.running.Swap(true) {
		h.t.Errorf("the handler is called while an earlier call is running: %v, %v", b, err)
	}
	if h.ended.Load() {
		h.t.Errorf("the handler is called after the end of the watch: %v, %v", b, err)
	}
	defer h.running.Store(false)
	switch {
	case err != nil:
		h.ended.Store(true)
		h.end <- err
	case !h.isStarted:
		h.isStarted = true
		close(h.started)
	default:
		h.batch(b)
	}
	return true
}

// checkCanceled wakes a watch whose context is canceled, and checks that it ends.
func (h *testHandler) checkCanceled() {
	h.t.Helper()
	h.Wake()
	if err := <-h.end; !errors.Is(err, context.Canceled) {
		h.t.Errorf("the watch ended with %v, want %v", err, context.Canceled)
	}
}

// TestProgressRequestWhileParking requests the next progress notification while another goroutine
// handles the last one and the watch is about to park. No request may be lost.
func TestProgressRequestWhileParking(t *testing.T) {
	need.Long(t)
	t.Parallel()
	const watches, requests = 8, 50_000
	m := newTestMember(t)
	ctx, cancel := context.WithCancel(t.Context())
	var group sync.WaitGroup
	for i := range watches {
		notified := make(chan struct{}, 1)
		h := m.watch(ctx, kv.WatchRequest{Key: fmt.Appendf(nil, "k%d", i)}, func(kv.WatchBatch) { notified <- struct{}{} })
		group.Go(func() {
			for r := range requests {
				if !h.AskProgress() {
					t.Errorf("watch %d: progress request %d found request %d pending after its answer", i, r, r-1)
				}
				select {
				case <-notified:
				case <-time.After(time.Minute):
					t.Errorf("watch %d: no answer to progress request %d within one minute", i, r)
					return
				}
			}
		})
	}
	group.Wait()
	m.waitParked(watches)
	cancel()
	m.Wake()
	m.waitParked(0)
}

// TestParkedWatchesReceiveAllEvents writes keys while watches of single keys and of a range park
// and wake up, also without a new event. Each watch must receive every revision of its range once
// and in order.
func TestParkedWatchesReceiveAllEvents(t *testing.T) {
	t.Parallel()
	const keys, entries = 5, 2000 // each entry writes each key
	m := newTestMember(t)
	ctx, cancel := context.WithCancel(t.Context())
	var missing sync.WaitGroup // counts the events that were not received yet
	var handlers []*testHandler
	for i := range 40 {
		r, want := kv.WatchRequest{Key: fmt.Appendf(nil, "k%d", i%keys)}, entries
		if i%4 == 0 {
			r, want = kv.WatchRequest{Key: []byte("k"), End: []byte("l")}, entries*keys
		}
		missing.Add(want)
		last := kv.Revision(0)
		handlers = append(handlers, m.watch(ctx, r, func(b kv.WatchBatch) {
			if b.Revision <= last {
				t.Errorf("watch %d: revision %d after revision %d", i, b.Revision, last)
			}
			if len(b.Events) != 1 || b.Events[0].KV.ModRevision != b.Revision {
				t.Errorf("watch %d: batch %+v, want one event at revision %d", i, b, b.Revision)
			} else if key := b.Events[0].KV.Key; !kv.InRange(key, r.Key, r.End) {
				t.Errorf("watch %d: event for key %q, which is not in the range %q to %q", i, key, r.Key, r.End)
			}
			last = b.Revision
			missing.Done() // panics if there are too many events
		}))
	}
	for i := range entries {
		m.put("k0", "k1", "k2", "k3", "k4")
		handlers[i%len(handlers)].Wake()
	}
	complete := make(chan struct{})
	go func() {
		missing.Wait()
		close(complete)
	}()
	select {
	case <-complete:
	case <-time.After(time.Minute):
		t.Fatal("some watches have not received all events after one minute")
	}
	m.waitParked(len(handlers))
	cancel()
	for _, h := range handlers {
		h.checkCanceled()
	}
}

// TestParkedWatchProgress checks that a parked watch without events receives periodic progress
// notifications.
func TestParkedWatchProgress(t *testing.T) {
	t.Parallel()
	m := newTestMember(t)
	progress := make(chan kv.Revision)
	ctx, cancel := context.WithCancel(t.Context())
	h := m.watch(ctx, kv.WatchRequest{Key: []byte("a"), Progress: time.Millisecond}, func(b kv.WatchBatch) {
		select {
		case progress <- b.Revision:
		case <-ctx.Done():
		}
	})
	for want := m.put("b"); <-progress < want; {
	}
	cancel()
	h.checkCanceled()
}

// TestParkedWatchAfterSnapshot checks that a parked watch receives all events although snapshots
// replace the state of the member.
func TestParkedWatchAfterSnapshot(t *testing.T) {
	t.Parallel()
	m := newTestMember(t)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = m.Run(ctx) }) // returns no error
	batches := make(chan kv.WatchBatch, 1)
	h := m.watch(ctx, kv.WatchRequest{Key: []byte("a")}, func(b kv.WatchBatch) { batches <- b })
	for i := range 100 {
		m.waitParked(1)
		want := m.put("a")
		if i%3 != 0 {
			m.restoreSnapshot()
		}
		select {
		case b := <-batches:
			if b.Revision != want || len(b.Events) != 1 {
				t.Fatalf("put %d: batch %+v, want one event at revision %d", i, b, want)
			}
		case err := <-h.end:
			t.Fatalf("put %d: the watch ended with %v", i, err)
		case <-time.After(time.Minute):
			t.Fatalf("put %d: no event within one minute", i)
		}
	}
	cancel()
	h.checkCanceled()
	running.Wait()
}

// restoreSnapshot replaces the state by its own snapshot.
func (m *testMember) restoreSnapshot() {
	m.t.Helper()
	var snapshot bytes.Buffer
	write, release := m.state.Snapshot()
	err := write(&snapshot)
	release()
	if err := errors.Join(err, m.state.Restore(&snapshot)); err != nil {
		m.t.Fatal(err)
	}
}

// sharedHandler is a handler that accepts shared events.
type sharedHandler struct {
	kv.WatchHandlerFunc
	events chan []*kv.SharedEvent
}

func (h sharedHandler) TakeEvents(events []*kv.SharedEvent) bool {
	h.events <- slices.Clone(events)
	return true
}

// TestSharedEvents checks that watches with different ranges receive the same copy of an event,
// that a watch that is behind receives several revisions in one call, and that an event with a
// previous value is a separate copy.
func TestSharedEvents(t *testing.T) {
	t.Parallel()
	m := newTestMember(t)
	m.put("a", "b", "a")
	ctx, cancel := context.WithCancel(t.Context())
	var all [][]*kv.SharedEvent
	for _, r := range []kv.WatchRequest{
		{Key: []byte("a"), Start: 2}, {Key: []byte("a"), End: []byte("b"), Start: 2}, {Key: []byte("a"), Start: 2, PrevKV: true},
	} {
		h := sharedHandler{func(kv.WatchBatch, error) bool { return true }, make(chan []*kv.SharedEvent, 1)}
		m.New(ctx, r, h).Wake()
		all = append(all, <-h.events)
	}
	for i, events := range all {
		if len(events) != 2 || events[0].KV.ModRevision != 2 || events[1].KV.ModRevision != 4 {
			t.Fatalf("watch %d received %d events in one call, want the revisions 2 and 4", i, len(events))
		}
	}
	if all[0][0] != all[1][0] || all[0][1] != all[1][1] {
		t.Error("two watches received different copies of an event, want the same copy")
	}
	if all[0][1].Prev != nil || all[2][1].Prev == nil || all[2][1].Prev.ModRevision != 2 {
		t.Errorf("previous values %v and %v, want none and the one of revision 2", all[0][1].Prev, all[2][1].Prev)
	}
	cancel()
	m.Wake()
	m.waitParked(0)
}
