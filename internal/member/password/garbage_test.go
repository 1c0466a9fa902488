package password

import (
	"runtime"
	"runtime/debug"
	"testing"
)

// The memory of a finished hash must not add to that of the next one, if both exceed Go's limit.
func TestHashLeavesNoGarbageNearTheMemoryLimit(t *testing.T) {
	const hashBytes = argonMemory << 10
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	for _, c := range []struct {
		room         uint64
		leaveGarbage bool
	}{{hashBytes * 7 / 4, false}, {hashBytes * 10, true}} {
		var before, after runtime.MemStats
		debug.FreeOSMemory()
		runtime.ReadMemStats(&before)
		debug.SetMemoryLimit(int64(before.Sys - before.HeapReleased + c.room))
		if _, err := NewHasher(0).Hash(t.Context(), "password"); err != nil {
			t.Fatal(err)
		}
		runtime.ReadMemStats(&after)
		if left := after.HeapAlloc > before.HeapAlloc+hashBytes/2; left != c.leaveGarbage {
			t.Errorf("with %d MiB of room, the heap has changed from %d to %d MiB", c.room>>20, before.HeapAlloc>>20, after.HeapAlloc>>20)
		}
	}
}
