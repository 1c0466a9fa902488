package replica

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/fakereplica"
)

// heldStreams is a transport whose streams wait until release is closed.
type heldStreams struct {
	*testNode
	release chan struct{}
	started atomic.Int64
}

func (h *heldStreams) SendStream(ctx context.Context, to uint64, header []byte, write func(io.Writer) error) error {
	h.started.Add(1)
	return h.testNode.SendStream(ctx, to, header, func(w io.Writer) error {
		err := write(w)
		select {
		case <-h.release:
		case <-ctx.Done():
		}
		return err
	})
}

// startHeldTransfer returns the only voter, and a learner whose first snapshot is on its way.
func startHeldTransfer(t *testing.T) (c *testCluster, leader *heldStreams, learner *testNode) {
	c = newTestCluster(t, Options{SnapshotBytes: 256 << 10})
	leader = &heldStreams{testNode: c.add(1), release: make(chan struct{})}
	leader.transport = leader
	writeBootstrapState(t, leader.log, leader.snaps, []uint64{1})
	leader.start(t)
	c.change(c.leader(), "add 2", MemberChange{Kind: AddLearner, ID: 2})
	learner = c.add(2)
	learner.start(t)
	c.waitFor("the transfer", func() bool { return leader.started.Load() > 0 })
	return c, leader, learner
}

// writeUntilSnapshots proposes commands until n has taken count more snapshots.
func (c *testCluster) writeUntilSnapshots(n *testNode, count int) {
	for range count {
		for newest := n.snaps.List()[0].Index; n.snaps.List()[0].Index == newest; time.Sleep(time.Millisecond) {
			c.propose(n, strings.Repeat("x", 8000))
		}
	}
	time.Sleep(time.Second) // for the truncation of the log
}

// blockLog makes the log writes of n wait until release is called.
func (n *testNode) blockLog() (release func()) {
	released := make(chan struct{})
	n.log.(*fakereplica.Log).SetBeforeAppend(func() error { <-released; return nil })
	return func() { close(released) }
}

// On a link that is hardly faster than the writes, the leader takes two snapshots before the
// receiver has passed the first.
func TestLogIsRetainedForReceiverOfSnapshot(t *testing.T) {
	for _, phase := range []string{"during the transfer", "after the transfer"} {
		t.Run(phase, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				c, leader, learner := startHeldTransfer(t)
				defer c.stop()
				release := func() { close(leader.release) }
				if phase == "after the transfer" {
					release()
					c.waitFor("the installation", func() bool { return learner.Status().Applied > 0 })
					release = learner.blockLog()
				}
				first := leader.snaps.List()[0].Index + 1
				c.writeUntilSnapshots(leader.testNode, 2)
				if got := leader.log.FirstIndex(); got > first {
					t.Errorf("the log starts at entry %d, but the learner needs entry %d", got, first)
				}
				release()
				c.waitFor("the learner", func() bool { return learner.Status().Applied == leader.Status().Applied })
				if n := leader.started.Load(); n != 1 {
					t.Errorf("the leader has sent %d snapshots, want 1", n)
				}
			})
		})
	}
}

func TestRetainedLogIsLimited(t *testing.T) {
	for name, test := range map[string]struct {
		fault     Fault
		snapshots int
	}{"by its size": {NoFault, 4}, "by a full disk": {FaultFull, 2}} {
		t.Run(name, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				c, leader, _ := startHeldTransfer(t)
				defer c.stop()
				leader.SetFault(test.fault)
				c.writeUntilSnapshots(leader.testNode, test.snapshots)
				if got, want := leader.log.FirstIndex(), leader.snaps.List()[1].Index+1; got != want {
					t.Errorf("the log starts at entry %d, want %d", got, want)
				}
			})
		})
	}
}

// A snapshot fails because the disk is full. The member must then truncate its log, or the next
// attempt would fail too.
func TestFailedSnapshotFreesTheLog(t *testing.T) {
	for name, learnerLags := range map[string]bool{"log of the older snapshot": false, "log for a learner": true} {
		t.Run(name, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				c, leader, _ := startHeldTransfer(t)
				defer c.stop()
				if !learnerLags {
					close(leader.release)
				}
				c.writeUntilSnapshots(leader.testNode, 2)
				c.propose(leader.testNode, "x")
				leader.snaps.Full.Store(true)
				if _, err := leader.Snapshot(t.Context()); err == nil {
					t.Fatal("the snapshot has succeeded")
				}
				time.Sleep(time.Second)
				if got, want := leader.log.FirstIndex(), leader.snaps.List()[0].Index+1; got != want {
					t.Errorf("the log starts at entry %d, want %d", got, want)
				}
			})
		})
	}
}

// A member that cannot install snapshots must not fill its disk with them.
func TestUninstalledSnapshotsDoNotAccumulate(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c, leader, learner := startHeldTransfer(t)
		defer c.stop()
		release := learner.blockLog()
		close(leader.release)
		for range 3 {
			c.writeUntilSnapshots(leader.testNode, 4)
		}
		if n := len(learner.snaps.List()); n != 1 {
			t.Errorf("the learner has %d snapshots, want 1", n)
		}
		release()
		c.waitFor("the learner", func() bool { return learner.Status().Applied == leader.Status().Applied })
	})
}

// The next start would install a stored snapshot, and so replace the only copy of the lost writes.
func TestMemberWithLostWritesStoresNoSnapshot(t *testing.T) {
	t.Parallel()
	r := new(Replica)
	r.state.Store(&State{LostIndex: 2})
	if err := r.ReceiveStream(2, nil, nil); !errors.Is(err, errKeepsLostWrites) {
		t.Errorf("got error %v, want %v", err, errKeepsLostWrites)
	}
}
