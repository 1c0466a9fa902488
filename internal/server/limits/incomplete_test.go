package limits

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// TestCloseLargest checks the order in which sources are closed, and that the
// remaining ones stay open.
func TestCloseLargest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cut []string
		all := newIncompleteLimit(100, func(uint64) {})
		add := func(name string, holds int64) *Source {
			a := &Source{limit: all, closeSource: func() { cut = append(cut, name) }}
			all.add(a)
			a.set(holds)
			time.Sleep(time.Second)
			return a
		}
		add("old and small", 10)
		add("large", 60)
		growing := add("growing", 1)
		time.Sleep(10 * time.Second)
		add("new", 20)
		growing.set(20) // 110 in total
		if fmt.Sprint(cut) != "[large]" || all.total.Load() != 50 {
			t.Errorf("closed %v, %d bytes remain", cut, all.total.Load())
		}
		last := add("at once", 90)
		if fmt.Sprint(cut) != "[large growing old and small new]" || all.total.Load() != 90 {
			t.Errorf("closed %v, %d bytes remain", cut, all.total.Load())
		}
		growing.set(1000)
		growing.Release()
		if all.total.Load() != 90 {
			t.Errorf("%d bytes are counted, want 90 without the closed source", all.total.Load())
		}
		last.Release()
		if all.total.Load() != 0 || len(all.sources) != 0 {
			t.Errorf("after the end: %d bytes and %d sources are counted, want 0", all.total.Load(), len(all.sources))
		}
	})
}

// TestFullLimitRefusesTheNewestRequest checks that requests which make progress keep their place,
// however slowly they arrive, and that stalled ones lose it.
func TestFullLimitRefusesTheNewestRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newIncompleteLimit(100, func(uint64) { t.Error("a connection was closed") })
		var requests []*Source
		begin := func(holds int64) *Source {
			a := all.newRequest(nil)
			a.Register()
			a.set(holds)
			requests = append(requests, a)
			time.Sleep(time.Millisecond)
			return a
		}
		wantRefused := func(want string) {
			t.Helper()
			var refused []int
			for i, a := range requests {
				if a.refused.Err() != nil {
					refused = append(refused, i)
				}
			}
			if fmt.Sprint(refused) != want {
				t.Fatalf("the refused requests are %v, want %s", refused, want)
			}
		}
		waiting, slow := begin(40), begin(10)
		waiting.heldBack.Store(true)
		time.Sleep(10 * time.Second)
		slow.set(20)
		time.Sleep(5 * time.Second) // a pause of TCP
		begin(30)
		begin(20)
		wantRefused("[3]")
		slow.set(50)
		wantRefused("[2 3]")
		time.Sleep(20 * time.Second)
		begin(20)
		wantRefused("[1 2 3]")
		for _, a := range requests {
			a.Release()
		}
		if all.total.Load() != 0 || len(all.sources) != 0 {
			t.Errorf("after the end: %d bytes and %d sources are counted, want 0", all.total.Load(), len(all.sources))
		}
	})
}
