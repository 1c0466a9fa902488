package memlimit

import (
	"runtime"
	"testing"
	"time"
)

func constant(n int64) func() int64 { return func() int64 { return n } }

// TestHeapNeeded checks that 64 MiB of live memory are counted, unless they are temporary.
func TestHeapNeeded(t *testing.T) {
	const size = 64 << 20
	now := time.Now()
	runtime.GC() // otherwise the memory of earlier tests is still counted
	before := new(Heap).Needed(now, constant(0))
	held := make([]byte, size)
	runtime.GC()
	during, temporary := new(Heap).Needed(now, constant(0)), new(Heap).Needed(now, constant(size))
	runtime.KeepAlive(held)
	if before < 1<<20 || during < before+size/2 {
		t.Errorf("%d bytes are needed, and %d with 64 MiB more", before, during)
	}
	if temporary > during-size/2 {
		t.Errorf("%d bytes are needed, and %d if 64 MiB are temporary", during, temporary)
	}
}

// TestLowestHeap checks that Heap returns the lowest memory use of all garbage collections in the
// last three seconds.
func TestLowestHeap(t *testing.T) {
	var h Heap
	start := time.Now()
	for i, step := range []struct {
		after time.Duration
		cycle uint64
		live  int64
		want  int64
	}{
		{0, 1, 10, 10},
		{time.Second, 2, 90, 10},
		{2 * time.Second, 2, 5, 10}, // no new collection
		{heapWindow, 3, 80, 10},
		{heapWindow + 1, 3, 80, 80},
		{heapWindow + 2, 4, 20, 20},
		{time.Minute, 4, 0, 20},
		{time.Minute, 5, 70, 70},
	} {
		if got := h.lowest(start.Add(step.after), step.cycle, constant(step.live)); got != step.want {
			t.Errorf("step %d: %d bytes, want %d", i, got, step.want)
		}
	}
}

// Requests often use less memory than they reserve. Their reservations must not hide the other
// memory.
func TestReservationsHideNothing(t *testing.T) {
	var h Heap
	now := time.Now()
	runtime.GC()
	before := h.Needed(now, constant(0))
	runtime.GC()
	if during := h.Needed(now, constant(1<<30)); during < before/2 {
		t.Errorf("%d bytes are needed while 1 GiB is reserved, want about %d", during, before)
	}
}
