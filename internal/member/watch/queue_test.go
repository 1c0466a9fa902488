package watch

import (
	"testing"
	"time"
)

// TestQueueReusesMemory checks that the memory of a queue does not grow while a few watches always
// wait.
func TestQueueReusesMemory(t *testing.T) {
	q := queue{standby: true} // the queue starts no worker
	watches := make([]Watch, 5)
	for i := range watches {
		q.add(&watches[i])
	}
	for i := range 10_000 {
		w, _ := q.take(false)
		if want := &watches[i%len(watches)]; w != want {
			t.Fatalf("call %d of take returned another watch", i)
		}
		q.add(w)
	}
	if c := cap(q.waiting); c > 100 {
		t.Errorf("the queue has memory for %d watches, want at most 100", c)
	}
}

// A deferred call must wait for the watches that were in the queue, but for at most maxDeferral of
// them.
func TestDeferredCallWaitsForEarlierWatches(t *testing.T) {
	for _, earlier := range []int{1, 10, 3 * maxDeferral} {
		q := queue{standby: true} // the queue starts no worker
		if q.addDeferred(func() {}) {
			t.Fatal("an empty queue has accepted a deferred call")
		}
		for range earlier {
			q.add(new(Watch))
		}
		q.addDeferred(func() {})
		q.add(new(Watch))
		taken := 0
		for w, _ := q.take(false); w != nil; w, _ = q.take(false) {
			taken++
		}
		if want := min(earlier, maxDeferral); taken != want || len(q.deferred) != 0 {
			t.Errorf("with %d earlier watches, the call waited for %d watches, want %d; %d calls still wait", earlier, taken, want, len(q.deferred))
		}
	}
}

// A deferred call blocks if a client does not read its responses. Other calls must still run.
func TestBlockedDeferredCall(t *testing.T) {
	q := queue{standby: true}
	q.add(new(Watch))
	second := make(chan struct{})
	first := make(chan struct{})
	q.addDeferred(func() { <-second; close(first) })
	q.addDeferred(func() { close(second) })
	q.take(true) // removes the watch, and starts a worker
	select {
	case <-first:
	case <-time.After(time.Minute):
		t.Error("the second call has not run while the first one was blocked")
	}
}
