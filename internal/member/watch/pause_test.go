package watch

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/kv"
)

// writeTogether lets the workers start only after the puts have woken all watches.
func (m *testMember) writeTogether(keys []string) kv.Revision {
	m.woken.mu.Lock()
	m.woken.standby = true
	m.woken.mu.Unlock()
	rev := m.put(keys...)
	m.woken.work()
	synctest.Wait()
	return rev
}

func TestOnlyManyBusyWatchesPause(t *testing.T) {
	for name, c := range map[string]struct {
		watches, revisions int
		interval           time.Duration
		pauses             bool
	}{
		"many busy watches":      {2000, 2, time.Millisecond, true},
		"few busy watches":       {30, 2, time.Millisecond, false},
		"single revisions":       {200, 1, time.Millisecond, false},
		"100 changes per second": {200, 2, 20 * time.Millisecond, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newTestMember(t)
				ctx, cancel := context.WithCancel(t.Context())
				last := m.put("k")
				received := slices.Repeat([]kv.Revision{last}, c.watches)
				var handlers []*testHandler
				for i := range received {
					handlers = append(handlers, m.watch(ctx, kv.WatchRequest{Key: []byte("k")}, func(b kv.WatchBatch) {
						received[i]++
						if b.Revision != received[i] {
							t.Errorf("watch %d: got revision %d, want %d", i, b.Revision, received[i])
						}
					}))
				}
				for range 4 {
					time.Sleep(c.interval)
					last = m.writeTogether(slices.Repeat([]string{"k"}, c.revisions))
				}
				if _, parked := m.Parked(); (parked < c.watches) != c.pauses {
					t.Errorf("%d of %d watches have delivered all revisions, want a pause: %v", parked, c.watches, c.pauses)
				}
				if c.pauses {
					time.Sleep(maxPause)
					synctest.Wait()
				}
				if got := slices.Min(received); got != last {
					t.Errorf("a watch has reached revision %d, want %d", got, last)
				}
				cancel()
				for _, h := range handlers {
					h.checkCanceled()
				}
			})
		})
	}
}
