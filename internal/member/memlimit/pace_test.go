package memlimit

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/kv"
)

func TestPaceDelaysOnlyFastPrefix(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := New(128<<20, func() int64 { return 12 << 20 }, func() int64 { return 0 }) // 100 MiB are free
		m.Measure(time.Now())
		for i, c := range []struct {
			prefix string
			size   int64
			wait   time.Duration
			err    error
		}{
			{"a/", 10 << 20, 0, nil}, {"a/", 50 << 20, 750 * time.Millisecond, nil}, {"a/", 1, 0, kv.ErrOverloaded}, {"b/", 1, 0, nil},
			{"a/", 0, maxPaceWait, nil},
		} {
			began := time.Now()
			if err := m.Pace(t.Context(), c.prefix, c.size, func() bool { return c.size == 0 }); !errors.Is(err, c.err) || time.Since(began) != c.wait {
				t.Errorf("write %d: got %v after %v, want %v after %v", i, err, time.Since(began), c.err, c.wait)
			}
		}
	})
}

// One client writes as fast as it may, while compaction frees nothing, as during a slow backup.
// Writes of others must still fit.
func TestPaceLeavesMemoryWhileOldRevisionsRemain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 256 << 10
		var history int64
		m := New(128<<20, func() int64 { return history }, func() int64 { return 30 << 20 })
		for began := time.Now(); time.Since(began) < 3*time.Minute; time.Sleep(10 * time.Millisecond) {
			m.Measure(time.Now())
			m.SetReclaimable(max(0, history-m.MinHistory()))
			if err := m.Admit(t.Context(), size); err != nil {
				t.Fatalf("after %v, a write to another prefix fails: %v", time.Since(began), err)
			}
			if m.Pace(t.Context(), "greedy/", size, func() bool { return false }) == nil {
				history += size
			}
		}
	})
}
