package member

import (
	"context"
	"iter"
	"math"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

// callbackStore is a member whose method Watch uses a callback watch (see [Node.Feed]).
type callbackStore struct{ *Node }

func (s callbackStore) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	return func(yield func(kv.WatchBatch, error) bool) {
		type result struct {
			batch kv.WatchBatch
			err   error
		}
		results, stopped := make(chan result), make(chan struct{})
		defer close(stopped)
		requests, pending := w.ProgressRequests, 0
		w.ProgressRequests = nil
		watch := s.Feed(ctx, w, kv.WatchHandlerFunc(func(b kv.WatchBatch, err error) bool {
			select {
			case results <- result{b, err}:
				return true
			case <-stopped:
				return false
			}
		}))
		defer watch.Wake() // so that the watch calls the handler and ends
		defer context.AfterFunc(ctx, watch.Wake)()
		watch.Wake()
		for {
			for pending > 0 && watch.AskProgress() {
				pending--
			}
			select {
			case <-requests:
				pending++
			case r := <-results:
				if !yield(r.batch, r.err) || r.err != nil {
					return
				}
			}
		}
	}
}

// TestCallbackWatches runs the tests for stores with callback watches.
func TestCallbackWatches(t *testing.T) {
	need.Long(t)
	t.Parallel()
	kvtest.Run(t, func(t *testing.T) kv.Store { return callbackStore{open(t, "data", withFS(new(vfs.Mem)))} }, kvtest.Options{Seeds: 2})
}

// startWatchAs starts a callback watch, and waits until it has started. The first channel receives
// the batches, the second one the error that ends the watch.
func startWatchAs(ctx context.Context, n *Node, key string) (kv.CallbackWatch, <-chan kv.WatchBatch, <-chan error) {
	batches, end := make(chan kv.WatchBatch, 10), make(chan error, 1)
	watch := n.Feed(ctx, kv.WatchRequest{Key: []byte(key)}, kv.WatchHandlerFunc(func(b kv.WatchBatch, err error) bool {
		if err != nil {
			end <- err
		} else {
			batches <- b
		}
		return true
	}))
	watch.Wake()
	select {
	case <-batches: // the first batch contains the start revision
	case err := <-end:
		end <- err
	}
	return watch, batches, end
}

// waitParked waits until this number of watches is open and all of them are parked: they use no
// goroutine.
func waitParked(t *testing.T, n *Node, open int) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); ; runtime.Gosched() {
		all, parked := n.watches.Parked()
		if all == open && parked == open {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("%d watches are open and %d are parked, want %d", all, parked, open)
		}
	}
}

// TestParkedWatchEnds checks each event that ends a parked watch, and that the other watches
// continue. It must not call t.Parallel, because runtime.NumGoroutine would also count the
// goroutines of other tests.
func TestParkedWatchEnds(t *testing.T) { synctest.Test(t, testParkedWatchEnds) }

func testParkedWatchEnds(t *testing.T) {
	n := open(t, t.TempDir())
	enableAuth(t, n)
	synctest.Wait() // the background tasks of the member start further goroutines
	before := runtime.NumGoroutine()
	ctx, cancel := context.WithCancel(withUser(t, n, "alice"))
	canceled, _, canceledEnd := startWatchAs(ctx, n, "a")
	_, _, deniedEnd := startWatchAs(withUser(t, n, "bob"), n, "b")
	_, batches, quarantinedEnd := startWatchAs(withUser(t, n, "alice"), n, "b")
	waitParked(t, n, 3)
	cancel()
	canceled.Wake()
	checkErr(t, "watch with a canceled context", <-canceledEnd, context.Canceled)
	_, err := n.RevokeRole(withUser(t, n, "root"), "bob", "bob")
	checkErr(t, "revoke a role", err, nil)
	checkErr(t, "watch without permission", <-deniedEnd, kv.ErrPermissionDenied)
	put, err := n.Put(withUser(t, n, "alice"), "b", "1")
	checkErr(t, "put", err, nil)
	if b := <-batches; b.Revision != put.Revision {
		t.Errorf("batch at revision %d, want %d", b.Revision, put.Revision)
	}
	waitParked(t, n, 1)
	if after := waitReleased(t, resourceUse{goroutines: before, descriptors: 1 << 20}); after.goroutines > before {
		t.Errorf("%d goroutines with one parked watch, want at most the %d from before the watches", after.goroutines, before)
	}
	n.path.DiffersAt(math.MaxInt64)
	checkErr(t, "watch on a quarantined member", <-quarantinedEnd, kv.ErrQuarantined)
	poll.Until(t, "the only voter matches its own hash", func() bool { return !n.path.Quarantined() })
	_, _, closedEnd := startWatchAs(withUser(t, n, "alice"), n, "a")
	waitParked(t, n, 1)
	checkErr(t, "close", n.Close(), nil)
	checkErr(t, "watch on a closed member", <-closedEnd, kv.ErrClosed)
	waitParked(t, n, 0)
}

// A watch ends without an error when its context ends, as over the network.
func TestWatchEndsWithContext(t *testing.T) {
	t.Parallel()
	n := open(t, t.TempDir())
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for _, err := range n.Watch(ctx, kv.WatchRequest{Key: []byte("k")}) {
		if err != nil {
			t.Fatalf("error %v, want none", err)
		}
		cancel()
	}
}
