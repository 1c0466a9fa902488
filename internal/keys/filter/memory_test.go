package filter

import (
	"runtime"
	"strings"
	"testing"
)

// TestBytes compares the estimated memory of filters with their real memory.
func TestBytes(t *testing.T) {
	heap := func() int64 {
		runtime.GC()
		runtime.GC() // also frees the content of pools
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	for part, count := range map[string]int{
		`||a`: 100, `||a+1==b.c`: 100, `||raw matches "\\d{400}"`: 4, `||raw matches "^\\pL\\pN$"`: 50,
		"||" + nested("(", "?:a)", 10): 1, "||" + nested("a<(", ")<a", 10): 1,
	} {
		filters := make([]*Filter, 10)
		before := heap()
		for i := range filters {
			var err error
			if filters[i], err = Compile("a" + strings.Repeat(part, count)); err != nil {
				t.Fatal(err)
			}
		}
		if used := (heap() - before) / int64(len(filters)); filters[0].Bytes() < used/2 {
			t.Errorf("%s: the estimate is %d bytes, want about %d", part, filters[0].Bytes(), used)
		}
		runtime.KeepAlive(filters)
	}
}
