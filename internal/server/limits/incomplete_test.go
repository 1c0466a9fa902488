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
