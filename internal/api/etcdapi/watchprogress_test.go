package etcdapi_test

import (
	"context"
	"iter"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/kv"
)

// scriptedStore is a store whose watch of the key "k" delivers only the batches that the test
// sends. Watches of other keys work normally.
type scriptedStore struct {
	kv.Store
	batches  chan kv.WatchBatch
	requests chan struct{} // receives a value for each progress request
	failures chan error    // an error on this channel ends the watch
}

func (s scriptedStore) Watch(ctx context.Context, r kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	if string(r.Key) != "k" {
		return s.Store.Watch(ctx, r)
	}
	return func(yield func(kv.WatchBatch, error) bool) {
		for more := yield(kv.WatchBatch{Revision: 1}, nil); more; {
			select {
			case b := <-s.batches:
				more = yield(b, nil)
			case err := <-s.failures:
				yield(kv.WatchBatch{}, err)
				return
			case <-r.ProgressRequests:
				s.requests <- struct{}{}
			case <-ctx.Done():
				return
			}
		}
	}
}

// pendingProgress returns a stream with one watch at revision 1. The store is at revision 2, and
// has received a progress request for the watch.
func pendingProgress(t *testing.T) (*watcher, scriptedStore) {
	store := scriptedStore{model(), make(chan kv.WatchBatch), make(chan struct{}, 10), make(chan error)}
	w := watch(t, serve(t, store, leaderID, options{}))
	w.created(&pb.WatchCreateRequest{Key: []byte("k")})
	put(t, store, "other", "v")
	w.progress()
	<-store.requests
	return w, store
}

func (w *watcher) expectProgress(revision int64) {
	w.t.Helper()
	if r := w.recv(); r.WatchId != -1 || r.Header.Revision != revision {
		w.t.Fatalf("got %v, want a progress response with revision %d", r, revision)
	}
}

// A member publishes a new revision before it notifies the watches. In this moment, a watch answers
// a progress request with the previous revision.
func TestProgressAfterAnOldAnswer(t *testing.T) {
	w, store := pendingProgress(t)
	store.batches <- kv.WatchBatch{Revision: 1}
	<-store.requests
	store.batches <- kv.WatchBatch{Revision: 2}
	w.expectProgress(2)
}

// An event can complete the first of two progress requests. The second request then needs this
// event, so the event must not wait for the second response.
func TestEventBetweenTwoProgressResponses(t *testing.T) {
	w, store := pendingProgress(t)
	w.progress()
	w.create(&pb.WatchCreateRequest{StartRevision: -1})
	w.recv() // the rejection shows that the server has received the second progress request
	put(t, store, "k", "v")
	store.batches <- kv.WatchBatch{Revision: 3, Events: []kv.Event{{KV: kv.KeyValue{Key: []byte("k"), ModRevision: 3}}}}
	w.expectProgress(2)
	if r := w.recv(); len(r.Events) != 1 {
		t.Fatalf("got %v, want the event", r)
	}
	w.expectProgress(3)
}

// The server cannot answer a progress request, because one watch is behind the current revision.
// This watch is then canceled. The client must receive the cancellation before the progress
// response. Otherwise the client assumes that this watch has sent all events up to the reported
// revision.
func TestCancellationPrecedesProgress(t *testing.T) {
	for name, end := range map[string]func(*watcher, scriptedStore){
		"client cancels": func(w *watcher, _ scriptedStore) { w.cancel(0) },
		"compaction":     func(_ *watcher, s scriptedStore) { s.failures <- &kv.CompactedError{Compacted: 2} },
	} {
		t.Run(name, func(t *testing.T) {
			w, store := pendingProgress(t)
			w.created(&pb.WatchCreateRequest{Key: []byte("unchanged")})
			end(w, store)
			if r := w.recv(); r.WatchId != 0 || !r.Canceled {
				t.Fatalf("got %v, want the cancellation of watch 0", r)
			}
			w.expectProgress(2)
		})
	}
}

// etcd's client applies a progress response to all watches of the stream, and resumes them after
// its revision.
func TestPendingProgressIsNotBelowStartOfNewWatch(t *testing.T) {
	w, store := pendingProgress(t)
	w.created(&pb.WatchCreateRequest{Key: []byte("later"), StartRevision: 100})
	store.batches <- kv.WatchBatch{Revision: 2}
	store.batches <- kv.WatchBatch{Revision: 3, Events: []kv.Event{{KV: kv.KeyValue{Key: []byte("k"), ModRevision: 3}}}}
	if r := w.recv(); len(r.Events) != 1 {
		t.Fatalf("got %v, want the event and no progress response", r)
	}
}
