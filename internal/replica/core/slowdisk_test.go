package core

import (
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/replica/detector"
)

func TestOnlyLeaderWithNoticeablySlowDiskHandsOver(t *testing.T) {
	t.Parallel()
	for delay, want := range map[time.Duration]bool{80 * time.Millisecond: false, 200 * time.Millisecond: true} {
		s, old, _ := newIdleCluster(t, 3)
		s.run(detector.FirstPause * time.Second)
		for range slowDiskScore {
			old.diskBusy = s.now + int64(delay)
			old.write()
		}
		s.run(time.Second)
		if got := s.find(Leader) != old; got != want {
			t.Errorf("log writes take %v: the leader has changed: %t, want %t", delay, got, want)
		}
	}
}
