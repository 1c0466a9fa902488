package kubestorage

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/apis/example"
	"k8s.io/apiserver/pkg/features"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/etcd3"
	etcdfeature "k8s.io/apiserver/pkg/storage/feature"
	storagetesting "k8s.io/apiserver/pkg/storage/testing"
	utilfeature "k8s.io/apiserver/pkg/util/feature"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// additionalTests returns additional tests for requests that the suite does not test.
func additionalTests() []test {
	return append(withGate(features.EtcdRangeStream, true, test{name: "StreamOfManyKeys", run: testStream}),
		test{name: "Compactors", run: testCompactors},
		test{name: "Leases", run: testLeases},
		test{name: "Revision", run: testRevision},
		test{name: "RequestProgress", run: testRequestProgress})
}

// deleter returns a store that may delete objects that it cannot decode.
func (w *world) deleter() storagetesting.InterfaceWithTransformerOverride {
	over := *w
	over.Interface = etcd3.NewStoreWithUnsafeCorruptObjectDeletion(w.Interface, w.pods())
	return &over
}

// checkStreams checks that the store used range streams if, and only if, they are enabled.
func (w *world) checkStreams(t *testing.T) {
	t.Helper()
	on := utilfeature.DefaultFeatureGate.Enabled(features.EtcdRangeStream)
	if n := w.kv.GetStreamReadsAndReset(); (n > 0) != on {
		t.Errorf("%d range streams; allowed: %v", n, on)
	}
}

// largestPage is the maximum page size of the store.
const largestPage = 10_000

// checkRequests checks that the store read the given number of objects with the minimum
// number of requests. If a page contains too few matching objects, the store doubles
// the size of the next page.
func (w *world) checkRequests(t *testing.T, page, objects uint64) {
	t.Helper()
	want := uint64(1)
	for read := uint64(1); page > 0 && read < objects; read += page {
		page = min(2*page, largestPage)
		want++
	}
	if n := w.form.get().(*storagetesting.PrefixTransformer).GetReadsAndReset(); n != objects {
		t.Errorf("the store read %d objects, want %d", n, objects)
	}
	if n := w.kv.GetReadsAndReset() + w.kv.GetStreamReadsAndReset(); n != want {
		t.Errorf("the store sent %d requests, want %d", n, want)
	}
}

// create creates the objects with the numbers from first to end-1.
func (w *world) create(ctx context.Context, t *testing.T, first, end int, ttl uint64) {
	t.Helper()
	for i := first; i < end; i++ {
		pod := &example.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ours", Name: fmt.Sprintf("pod-%05d", i)}}
		if err := w.Create(ctx, resources+"ours/"+pod.Name, pod, nil, ttl); err != nil {
			t.Fatal(err)
		}
	}
}

// testStream lists more objects than fit into one message of a range stream, at the
// current and at an older revision.
func testStream(ctx context.Context, t *testing.T, w *world) {
	const before, after = 1000, 30
	list := func(want int, version string, match metav1.ResourceVersionMatch) string {
		t.Helper()
		var pods example.PodList
		opts := storage.ListOptions{ResourceVersion: version, ResourceVersionMatch: match, Predicate: storage.Everything, Recursive: true}
		if err := w.GetList(ctx, resources, opts, &pods); err != nil {
			t.Fatal(err)
		}
		if len(pods.Items) != want || pods.Continue != "" || pods.RemainingItemCount != nil {
			t.Errorf("%d objects, want %d; continue token: %q", len(pods.Items), want, pods.Continue)
		}
		w.checkStreams(t)
		return pods.ResourceVersion
	}
	w.create(ctx, t, 0, before, 0)
	version := list(before, "", "")
	w.create(ctx, t, before, before+after, 0)
	if at := list(before, version, metav1.ResourceVersionMatchExact); at != version {
		t.Errorf("list at version %s has version %s", version, at)
	}
	list(before+after, version, metav1.ResourceVersionMatchNotOlderThan)
}

// testCompactors runs two compactors in turn, as several kube-apiservers do. A
// compactor that is too late must only read the revision of the other compactor.
func testCompactors(ctx context.Context, t *testing.T, w *world) {
	first, second, third := w.writeElsewhere(ctx, t), w.writeElsewhere(ctx, t), w.writeElsewhere(ctx, t)
	for i, step := range []struct{ version, revision, wantVersion, wantCompacted int64 }{
		{0, first, 1, first}, {0, second, 1, first}, {1, second, 2, second}, {1, third, 2, second}, {2, third, 3, third},
	} {
		version, _, compacted, err := etcd3.Compact(ctx, w.client.Client, step.version, step.revision)
		if err != nil || version != step.wantVersion || compacted != step.wantCompacted {
			t.Fatalf("step %d: version %d, compacted %d: %v", i, version, compacted, err)
		}
	}
	if _, err := w.client.KV.Get(ctx, "elsewhere", clientv3.WithRev(second)); err == nil {
		t.Error("read at a compacted revision succeeded")
	}
}

// testLeases checks that objects with similar TTLs share leases, and are deleted when
// the leases expire.
func testLeases(ctx context.Context, t *testing.T, w *world) {
	const objects = 1500 // a lease is attached to at most 1000 objects
	w.create(ctx, t, 0, objects, 3600)
	r, err := w.client.Leases(ctx)
	if err != nil {
		t.Fatal(err)
	}
	attached := 0
	for _, lease := range r.Leases {
		ttl, err := w.client.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys())
		if err != nil {
			t.Fatal(err)
		}
		attached += len(ttl.Keys)
		if len(ttl.Keys) > 1000 || ttl.GrantedTTL < 3600 {
			t.Errorf("lease with a TTL of %d s has %d objects", ttl.GrantedTTL, len(ttl.Keys))
		}
		if _, err := w.client.Revoke(ctx, lease.ID); err != nil {
			t.Fatal(err)
		}
	}
	if attached != objects || len(r.Leases) < 2 {
		t.Errorf("%d leases have %d objects, want %d", len(r.Leases), attached, objects)
	}
	if stats, err := w.Stats(ctx); err != nil || stats.ObjectCount != 0 {
		t.Errorf("%d objects remain: %v", stats.ObjectCount, err)
	}
}

// testRevision checks that reads do not change the revision, and that the store returns
// the new revision after a write by another client.
func testRevision(ctx context.Context, t *testing.T, w *world) {
	w.create(ctx, t, 0, 1, 0)
	for range 3 {
		at := uint64(w.writeElsewhere(ctx, t))
		for range 3 {
			var pods example.PodList
			if err := w.GetList(ctx, resources, storage.ListOptions{Predicate: storage.Everything, Recursive: true}, &pods); err != nil {
				t.Fatal(err)
			}
			if got, err := w.GetCurrentResourceVersion(ctx); err != nil || got != at || pods.ResourceVersion != fmt.Sprint(at) {
				t.Errorf("revision of the store %d, of a list %s, want %d: %v", got, pods.ResourceVersion, at, err)
			}
		}
	}
}

// testRequestProgress checks that the store detects the server's support for progress
// requests. The response to a progress request must bring a watch without events to the
// latest revision. The watch cache waits for this before each consistent list.
func testRequestProgress(ctx context.Context, t *testing.T, w *world) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	cluster.Until(t, "the store detects the features of the server", func(context.Context) error {
		if !etcdfeature.DefaultFeatureSupportChecker.Supports(storage.RequestWatchProgress) {
			return errors.New("progress requests count as unsupported")
		}
		return nil
	})
	watch, err := w.Watch(ctx, resources, storage.ListOptions{ResourceVersion: "1", Predicate: storage.Everything, Recursive: true, ProgressNotify: true})
	if err != nil {
		t.Fatal(err)
	}
	defer watch.Stop()
	at := fmt.Sprint(w.writeElsewhere(ctx, t))
	for {
		if err := w.RequestWatchProgress(ctx); err != nil {
			t.Fatal(err)
		}
		select {
		case event := <-watch.ResultChan():
			if pod, is := event.Object.(*example.Pod); !is || pod.ResourceVersion != at {
				t.Fatalf("got %s %v, want a bookmark at %s", event.Type, event.Object, at)
			}
			return
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			t.Fatal("no bookmark received")
		}
	}
}
