package replica

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// This file checks that a lasting failure has a constant cost.

// logOutput collects the log output of a member.
type logOutput struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *logOutput) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *logOutput) want(t *testing.T, text string, want int) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	if got := strings.Count(l.text.String(), text); got != want {
		t.Errorf("%q is logged %d times, want %d", text, got, want)
	}
}

// startLoggedVoter starts a cluster of one member.
func startLoggedVoter(t *testing.T) (*testCluster, *testNode, *logOutput) {
	c := newTestCluster(t, Options{})
	n := c.add(1)
	log := new(logOutput)
	n.logger = slog.New(slog.NewTextHandler(log, nil))
	writeBootstrapState(t, n.log, n.snaps, []uint64{1})
	n.start(t)
	c.propose(c.leader(), "first")
	return c, n, log
}

func TestFailedSnapshotsAreLoggedEveryTenMinutes(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c, n, log := startLoggedVoter(t)
		defer c.stop()
		n.snaps.Full.Store(true)
		for range 15 {
			if _, err := n.Snapshot(t.Context()); err == nil {
				t.Fatal("a snapshot was stored on a full disk")
			}
			time.Sleep(time.Minute)
		}
		n.snaps.Full.Store(false)
		if _, err := n.Snapshot(t.Context()); err != nil {
			t.Fatal(err)
		}
		log.want(t, "cannot take snapshot", 2)
		log.want(t, "taking a snapshot has succeeded again", 1)
	})
}

func TestDiskThatStallsAtEachWriteIsLoggedOnce(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c, n, log := startLoggedVoter(t)
		defer c.stop()
		n.setDiskDelay(1500 * time.Millisecond)
		for _, cmd := range []string{"a", "b", "c"} {
			c.propose(n, cmd)
		}
		log.want(t, "disk stalled", 1)
	})
}

func TestSnapshotThatCannotFitIsRefused(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c, leader, log := startLoggedVoter(t)
		defer c.stop()
		c.change(leader, "add 2", MemberChange{Kind: AddLearner, ID: 2})
		var free atomic.Int64
		free.Store(1)
		learner := c.add(2)
		learner.diskSpace = func() (int64, int64) { return 1 << 30, free.Load() }
		learner.start(t)
		time.Sleep(5 * time.Second)
		if n := len(learner.snaps.List()); n > 0 {
			t.Errorf("the learner has stored %d snapshots that exceed its free space", n)
		}
		free.Store(1 << 20)
		c.waitFor("the snapshot", func() bool { return learner.executions("first") == 1 })
		log.want(t, "the snapshot needs 1 MiB, but 0 MiB are free", 1)
		log.want(t, "sending a snapshot has succeeded again", 1)
	})
}

// A member with a hung disk never reaches the index for which its reads wait.
func TestAbandonedReadsAreForgotten(t *testing.T) {
	t.Parallel()
	r := idleReplica(t, Config{})
	patient := newWaiter(&r.proposals.waiters)
	r.progress.waitFor(9, patient)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for range 1000 {
		if err := r.WaitApplied(ctx, 9); err == nil {
			t.Fatal("a call has succeeded before its index was applied")
		}
	}
	if n := len(r.progress.waiting); n > 100 {
		t.Errorf("%d calls are remembered, want at most 100", n)
	}
	r.progress.set(9)
	if _, err := patient.wait(ctx); err != nil {
		t.Errorf("the call that has not given up: %v", err)
	}
}
