package core

import (
	"testing"
	"time"
)

// No message wakes this member.
func TestOnlyVoterNoticesItsStalledDisk(t *testing.T) {
	t.Parallel()
	s, leader, _ := newIdleCluster(t, 1)
	leader.diskBusy = s.now + int64(time.Hour)
	if err := leader.tryChange(1, MemberChange{AddLearner, 9}); err != nil { // a write without a waiting command
		t.Fatal(err)
	}
	s.run(1500 * time.Millisecond)
	if !leader.core.state.DiskStalled {
		t.Error("the member has not noticed the stall")
	}
}

func TestOnlyVoterWakesForHeartbeatsToLearners(t *testing.T) {
	t.Parallel()
	s := newSoloLeader(t, 1, 1, Options{})
	if wait := time.Duration(s.NextTick(0) - s.now); wait <= 0 || wait > s.options.HeartbeatInterval {
		t.Errorf("the next tick is in %v, want it within a heartbeat interval", wait)
	}
}

func TestVoterWithoutLeaderKeepsItsTimer(t *testing.T) {
	t.Parallel()
	s, _, _ := newSoloFollower(t)
	s.run(10 * time.Second) // the early campaigns have ended
	if s.NextTick(0) == 0 {
		t.Error("the voter needs no tick, so it never campaigns again")
	}
}

func TestIdleOnlyVoterWakesToSaveItsCommitIndex(t *testing.T) {
	t.Parallel()
	s, leader, _ := newIdleCluster(t, 1)
	leader.write()
	s.run(time.Second)
	if got, want := leader.log.State().Commit, leader.core.state.Commit; got != want {
		t.Errorf("the commit index on the disk is %d, want %d", got, want)
	}
}
