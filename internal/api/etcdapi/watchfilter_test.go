package etcdapi_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/concord-kv/concord/internal/api/etcdapi"
	"github.com/concord-kv/concord/internal/api/extension"
	"github.com/concord-kv/concord/kv"
)

// filtered returns a request for a watch of all keys from "a" with a filter.
func filtered(x *extension.WatchCreateRequest) *pb.WatchCreateRequest {
	r := &pb.WatchCreateRequest{Key: []byte("a"), RangeEnd: []byte{0}, PrevKv: true}
	extension.Set(r, x)
	return r
}

// matches returns the events of a response as text, such as "enter a, leave b".
func matches(t *testing.T, r *pb.WatchResponse) string {
	t.Helper()
	var out []string
	for _, e := range r.Events {
		x, err := extension.Get[extension.Event](e)
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, fmt.Sprintf("%v %s", kv.Match(x.GetMatch()), e.Kv.Key))
	}
	return strings.Join(out, ", ")
}

func TestWatchWithFilter(t *testing.T) {
	m := model()
	w := watch(t, serve(t, m, leaderID, options{}))
	r := w.created(filtered(&extension.WatchCreateRequest{Wanted: true, Where: "up", Changed: true, OmitPrev: true}))
	if x, err := extension.Get[extension.WatchResponse](r); err != nil || !x.GetFiltered() {
		t.Errorf("the first response %v does not confirm the filter: %v", r, err)
	}
	put(t, m, "a", `{"up":true}`)
	put(t, m, "a", `{"up":true}`)
	put(t, m, "b", `{"up":false}`)
	put(t, m, "a", `{"up":false}`)
	for _, want := range []string{"enter a", "leave a"} {
		r := w.recv()
		if got := matches(t, r); got != want || r.Events[0].PrevKv != nil {
			t.Errorf("got %q with the response %v, want %q without previous state", got, r, want)
		}
	}
	last := put(t, m, "b", `{"up":false,"x":1}`)
	w.progress()
	if r := w.recv(); r.WatchId != -1 || r.Header.Revision != last {
		t.Errorf("progress after a change that does not match: %v, want revision %d", r, last)
	}
	w.create(filtered(&extension.WatchCreateRequest{Wanted: true, Where: "up ="}))
	if r := w.recv(); !r.Canceled || !strings.Contains(r.CancelReason, "invalid filter condition") {
		t.Errorf("watch with an invalid filter: %v, want an error", r)
	}
}

// TestFilteredWatchNotifiesProgress checks that a client can resume after changes that do not
// match.
func TestFilteredWatchNotifiesProgress(t *testing.T) {
	m := model()
	w := watch(t, serve(t, m, leaderID, options{api: etcdapi.Options{Progress: time.Nanosecond}}))
	r := filtered(&extension.WatchCreateRequest{Where: "up"})
	r.ProgressNotify = true
	w.created(r)
	want := put(t, m, "a", "text")
	for r := w.recv(); r.Header.Revision < want; r = w.recv() {
		if len(r.Events) > 0 {
			t.Fatalf("got %v, want a progress notification", r)
		}
	}
}
