package core

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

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

// A cluster whose disks are all slow must keep its leader.
func TestOnlyEarlyAcksOfTimedWritesShowFasterDisk(t *testing.T) {
	t.Parallel()
	const voter, index, syncTime = uint64(2), uint64(7), 400 * time.Millisecond
	for name, test := range map[string]struct {
		ackAfter    time.Duration
		acked       uint64
		rejects     bool
		timedWrites uint64
		want        bool
	}{
		"early ack":            {acked: index, timedWrites: slowDiskScore, want: true},
		"late ack":             {ackAfter: syncTime / 2, acked: index, timedWrites: slowDiskScore},
		"ack of earlier entry": {acked: index - 1, timedWrites: slowDiskScore},
		"rejection":            {acked: index, rejects: true, timedWrites: slowDiskScore},
		"only one timed write": {acked: index, timedWrites: 1},
	} {
		c := newFollower(t, Options{})
		for seq := uint64(1); seq <= slowDiskScore; seq++ {
			if seq <= test.timedWrites {
				c.comparison.start(&pendingWrite{seq: seq, started: c.now, entries: []*raftpb.Entry{{Index: new(index)}}})
				ack := &raftpb.Message{From: new(voter), Index: &test.acked, Reject: &test.rejects}
				c.comparison.ackReceived(c.now+int64(test.ackAfter), ack)
			}
			c.now += int64(syncTime)
			c.finishComparison(seq)
		}
		if got := c.comparison.isFaster(voter); got != test.want {
			t.Errorf("%s: the disk of the voter counts as faster: %t, want %t", name, got, test.want)
		}
	}
}
