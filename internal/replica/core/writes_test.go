package core

import (
	"testing"
	"time"
)

// Neither the appends of a leader nor the campaigns after its end add to the messages that wait for
// a hung disk. The newest ones suffice after the repair.
func TestMessagesBehindHungWriteAreBounded(t *testing.T) {
	t.Parallel()
	s, leader, followers := newIdleCluster(t, 3)
	hung := followers[0]
	hung.diskBusy = s.now + int64(time.Minute)
	leader.propose("before")
	s.run(10 * time.Second)
	leader.crash()
	s.run(45 * time.Second)
	waiting := 0
	for _, w := range hung.core.writes.pending {
		waiting += len(w.responses) + len(w.later)
	}
	if waiting == 0 || waiting > 10 {
		t.Errorf("%d messages wait for the disk, want 1 to 10", waiting)
	}
	s.run(10 * time.Second)
	hung.propose("after")
	s.runUntil("both commands are acknowledged", func() bool { return len(s.acknowledged) == 2 })
	s.checkCommands()
}
