package replica

import (
	"context"
	"sync/atomic"
	"testing"
	"time"
)

// peer returns what the leader knows about the member id.
func (c *testCluster) peer(leader *testNode, id uint64) (peer Peer) {
	c.t.Helper()
	c.waitFor("the peers of the leader", func() bool {
		p, err := leader.Peers(context.Background())
		if err != nil {
			c.t.Fatal(err)
		}
		for _, peer = range p.List {
			if peer.ID == id {
				return true
			}
		}
		return false
	})
	return peer
}

func (c *testCluster) checkSilence(leader *testNode, id uint64, from, to time.Duration) {
	c.t.Helper()
	if got := c.peer(leader, id).SilentFor; got < from || got > to {
		c.t.Errorf("SilentFor of member %d is %v, want %v to %v", id, got, from, to)
	}
}

func TestPeers(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, Options{})
		var paused atomic.Int64 // time in which the processes did not run
		now := c.now
		c.now = func() int64 { return now() + paused.Load() }
		for id := uint64(1); id <= 3; id++ {
			n := c.add(id)
			writeBootstrapState(t, n.log, n.snaps, []uint64{1, 2, 3})
		}
		for _, n := range c.nodes {
			n.start(t)
		}
		defer c.stop()
		leader := c.leader()
		c.propose(leader, "1")
		stopped := c.after(leader)
		running := c.after(stopped)
		if p, err := stopped.Peers(context.Background()); err != nil || p.Term != 0 || len(p.List) != 0 {
			t.Errorf("Peers of a follower: %+v, %v, want the zero value", p, err)
		}
		time.Sleep(30 * time.Second)
		c.checkSilence(leader, stopped.id, 0, 200*time.Millisecond)

		if err := stopped.stop(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(20 * time.Second)
		c.checkSilence(leader, stopped.id, 20*time.Second, 21*time.Second)
		c.checkSilence(leader, running.id, 0, 200*time.Millisecond)
		c.propose(leader, "2")
		if p := c.peer(leader, stopped.id); p.CaughtUp || p.Lag == 0 {
			t.Errorf("stopped member: CaughtUp is %v and Lag is %d, want false and more than 0", p.CaughtUp, p.Lag)
		}
		if p := c.peer(leader, running.id); !p.CaughtUp || p.Lag != 0 {
			t.Errorf("running member: CaughtUp is %v and Lag is %d, want true and 0", p.CaughtUp, p.Lag)
		}

		// A pause of all processes does not count as silence.
		paused.Add(int64(10 * time.Minute))
		time.Sleep(time.Second)
		leader = c.leader()
		c.propose(leader, "3")
		c.checkSilence(leader, stopped.id, time.Second, 25*time.Second)

		// A new member starts with the silence of an election timeout.
		c.change(leader, "add 4", MemberChange{Kind: AddLearner, ID: 4})
		c.checkSilence(leader, 4, time.Second, 2*time.Second)

		// A new leader does not know the silence before its term.
		time.Sleep(10 * time.Second)
		if err := leader.TransferLeader(context.Background(), 0); err != nil {
			t.Fatal(err)
		}
		leader = c.leader()
		c.propose(leader, "4")
		c.checkSilence(leader, stopped.id, time.Second, 2*time.Second)
		c.checkSilence(leader, 4, time.Second, 2*time.Second)
	})
}
