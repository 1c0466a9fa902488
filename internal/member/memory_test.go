package member

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/member/memlimit"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
	"github.com/concord-kv/concord/test/harness/poll"
)

// withHeap replaces the measurement of the memory that the process uses in addition to the state.
func withHeap(f func() int64) Option { return func(c *Config) { c.Hooks.Heap = f } }

// fill puts keys until the member rejects a put because of its memory limit. It returns the number
// of keys.
func fill(t *testing.T, n *Node, size int) (keys int) {
	t.Helper()
	value := make([]byte, size)
	for ; ; keys++ {
		_, err := kv.Put(t.Context(), n, fmt.Sprintf("k%06d", keys), value)
		switch {
		case err == nil && keys < 1<<20:
			continue
		case !errors.Is(err, kv.ErrNoMemory):
			t.Fatalf("put %d: %v, want %v", keys, err, kv.ErrNoMemory)
		case !errors.Is(err, kv.ErrNoSpace):
			t.Errorf("put %d: error %v does not wrap %v", keys, err, kv.ErrNoSpace)
		case kv.NextStep(err) == "":
			t.Errorf("put %d: error %v has no next step", keys, err)
		}
		return keys
	}
}

// TestMemoryLimit checks that a member at its memory limit rejects only requests that enlarge the
// state. Deletes free memory, including the memory of old revisions.
func TestMemoryLimit(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		n := open(t, "data", withFS(new(vfs.Mem)), MemoryLimit(memlimit.Min), withHeap(func() int64 { return 0 }))
		ctx := t.Context()
		lease, err := n.Grant(ctx, kv.Grant{TTL: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		keys := fill(t, n, 64<<10)
		poll.Until(t, "the next measurement finds the member full", func() bool { _, _, full := n.memory.Usage(); return full })
		if got := n.Status().MemoryBytes; got > memlimit.Min {
			t.Errorf("the state uses %d bytes, want at most %d", got, memlimit.Min)
		}
		_, err = n.Grant(ctx, kv.Grant{TTL: time.Minute})
		checkErr(t, "grant a lease", err, kv.ErrNoMemory)
		_, err = kv.Put(ctx, n, "large", make([]byte, 4<<20))
		checkErr(t, "put a large value", err, kv.ErrNoMemory)
		_, err = n.Txn(ctx, kv.Txn{Failure: []kv.Op{{Kind: kv.OpPut, Key: []byte("a")}}})
		checkErr(t, "transaction with a put", err, kv.ErrNoMemory)
		_, err = n.Get(ctx, "k000000", kv.Strong)
		checkErr(t, "get", err, nil)
		_, err = n.KeepAlive(ctx, lease.ID)
		checkErr(t, "renew a lease", err, nil)
		_, err = n.Revoke(ctx, lease.ID)
		checkErr(t, "revoke a lease", err, nil)

		o := overviewOf(t, n)
		r := o.Members[0].Report
		if !r.MemoryFull {
			t.Error("the overview does not report that the memory is full")
		}
		if r.MemoryLimit != memlimit.Min {
			t.Errorf("memory limit in the overview: %d, want %d", r.MemoryLimit, memlimit.Min)
		}
		if r.MemoryUsed < memlimit.Min*3/4 {
			t.Errorf("used memory in the overview: %d, want at least %d", r.MemoryUsed, memlimit.Min*3/4)
		}
		if notes := o.Health().Notes; len(notes) != 1 {
			t.Errorf("notes of the overview: %q, want one", notes)
		}

		for i := range keys / 2 {
			if _, err := n.Delete(ctx, fmt.Sprintf("k%06d", i)); err != nil {
				t.Fatalf("delete key %d: %v", i, err)
			}
		}
		poll.Until(t, "the member accepts writes again", func() bool {
			_, err := n.Put(ctx, "again", "x")
			if err != nil && !errors.Is(err, kv.ErrNoMemory) {
				t.Fatal(err)
			}
			return err == nil
		})
		_, err = n.Grant(ctx, kv.Grant{TTL: time.Minute})
		checkErr(t, "grant a lease after the deletes", err, nil)
		if again := fill(t, n, 64<<10); again < keys/4 {
			t.Errorf("the member accepted %d keys after %d of %d keys were deleted, want at least %d", again, keys/2, keys, keys/4)
		}
	})
}

// TestDeleteDuringMeasurement checks that deletes do not wait while the member collects garbage and
// measures its memory use.
func TestDeleteDuringMeasurement(t *testing.T) {
	t.Parallel()
	var full atomic.Bool
	var calls atomic.Int64
	measuring, finish := make(chan struct{}), make(chan struct{})
	n := open(t, "data", withFS(new(vfs.Mem)), MemoryLimit(memlimit.Min), withHeap(func() int64 {
		if !full.Load() {
			return 0
		}
		if calls.Add(1) == 2 { // the first call starts the garbage collection
			close(measuring)
			<-finish
		}
		return memlimit.Min
	}))
	full.Store(true)
	<-measuring
	timeout := time.AfterFunc(10*time.Second, func() { close(finish) })
	_, err := n.Delete(t.Context(), "a")
	checkErr(t, "delete", err, nil)
	if timeout.Stop() {
		close(finish)
	} else {
		t.Error("the delete waited for the end of the measurement")
	}
}

func TestInvalidMemoryLimit(t *testing.T) {
	t.Parallel()
	for _, limit := range []int64{-1, 1, memlimit.Min - 1} {
		n, err := openWith(t.Context(), t.TempDir(), MemoryLimit(limit))
		if kv.CodeOf(err) != kv.InvalidArgument {
			t.Errorf("memory limit %d: %v, want code %v", limit, err, kv.InvalidArgument)
		}
		if err == nil {
			t.Error(n.Close())
		}
	}
}

// TestMemoryLimitEvents checks the events when the memory limit is reached, when a write is
// rejected, and when memory is available again.
func TestMemoryLimitEvents(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		var heap atomic.Int64
		n := open(t, t.TempDir(), MemoryLimit(memlimit.Min), withHeap(heap.Load))
		s, err := n.Subscribe(t.Context(), "limit.hit", "limit.cleared")
		if err != nil {
			t.Fatal(err)
		}
		usable := n.memory.Usable()
		heap.Store(memlimit.Min)
		reached := nextEvent[observe.Limit](t, s)
		if want := (observe.Limit{Kind: observe.LimitHit, Limit: "memory", Value: reached.Value, Max: usable}); reached != want {
			t.Errorf("event when the limit is reached: %+v, want %+v", reached, want)
		}
		if reached.Value < memlimit.Min {
			t.Errorf("used memory when the limit is reached: %d, want at least %d", reached.Value, memlimit.Min)
		}
		_, err = n.Put(t.Context(), "key", "value")
		checkErr(t, "put", err, kv.ErrNoMemory)
		if got, want := nextEvent[observe.Limit](t, s), (observe.Limit{Kind: observe.LimitHit, Limit: "memory"}); got != want {
			t.Errorf("event of the rejected put: %+v, want %+v", got, want)
		}
		heap.Store(0)
		cleared := nextEvent[observe.Limit](t, s)
		if cleared.Kind != observe.LimitCleared || cleared.Limit != "memory" {
			t.Errorf("event when memory is available: %+v, want kind %v and limit memory", cleared, observe.LimitCleared)
		}
		if cleared.Value >= usable {
			t.Errorf("used memory when memory is available: %d, want less than %d", cleared.Value, usable)
		}
	})
}

func TestIdleMemberMeasuresItsMemoryOncePerSecond(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		var measurements atomic.Int64
		heap := func() int64 {
			measurements.Add(1)
			return 0
		}
		n := open(t, "data", withFS(new(vfs.Mem)), MemoryLimit(memlimit.Min), withHeap(heap))
		time.Sleep(10 * time.Second)
		measurements.Store(0)
		time.Sleep(10*time.Second + 300*time.Millisecond)
		if got := measurements.Swap(0); got > 12 {
			t.Errorf("the idle member has measured %d times in 10 s", got)
		}
		if _, err := kv.Put(t.Context(), n, "a", "b"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(n.memory.Interval())
		if measurements.Load() == 0 {
			t.Error("a write has not ended the pause")
		}
	})
}
