package replica

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// A read after an acknowledged write must return it, on any member, also while leaders
// change.
func TestReadIndexIsLinearizable(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 3, Options{})
		defer c.stop()
		c.leader()
		ctx, cancel := context.WithCancel(context.Background())
		var wg sync.WaitGroup
		var reads atomic.Int64
		for i := range 4 {
			wg.Go(func() {
				for k := 0; ctx.Err() == nil; k++ {
					time.Sleep(2 * time.Millisecond)
					writer, reader := c.nodes[uint64((i+k)%3+1)], c.nodes[uint64((i+k/3)%3+1)]
					cmd := fmt.Sprint(i, "-", k)
					if _, err := writer.Propose(ctx, []byte(cmd)); err != nil {
						continue
					}
					if err := reader.ReadIndex(ctx); err != nil {
						continue
					}
					if n := reader.executions(cmd); n != 1 {
						t.Errorf("a read on member %d finds %s %d times, want 1", reader.id, cmd, n)
					}
					reads.Add(1)
				}
			})
		}
		for range 5 {
			leader := c.leader()
			c.setIsolated(leader, true)
			time.Sleep(2500 * time.Millisecond)
			c.setIsolated(leader, false)
			time.Sleep(300 * time.Millisecond)
		}
		cancel()
		wg.Wait()
		if n := reads.Load(); n < 100 {
			t.Errorf("%d reads have succeeded, want at least 100", n)
		}
	})
}

// waitForOtherLeader waits until n follows a leader that is not old.
func waitForOtherLeader(n, old *testNode) {
	for l := n.Status().Leader; l == old.id || l == 0; l = n.Status().Leader {
		time.Sleep(time.Millisecond)
	}
}

// The read lease of a leader must have expired when another member becomes leader.
func TestReadLeaseExpires(t *testing.T) {
	t.Parallel()
	for name, replaceLeader := range map[string]func(c *testCluster, leader *testNode){
		"leader isolated": func(c *testCluster, leader *testNode) { c.setIsolated(leader, true) },
		"connections closed": func(c *testCluster, leader *testNode) {
			c.setIsolated(leader, true)
			for id, n := range c.nodes {
				if n != leader {
					n.PeerDown(leader.id)
					leader.PeerDown(id)
				}
			}
		},
		"leadership transferred": func(c *testCluster, leader *testNode) {
			to := c.after(leader).id
			go func() {
				for errors.Is(leader.TransferLeader(context.Background(), to), ErrTransferFailed) {
					continue
				}
			}()
		},
		"followers restarted": func(c *testCluster, leader *testNode) {
			c.setIsolated(leader, true)
			for _, n := range c.nodes {
				if n != leader {
					if err := n.stop(); err != nil {
						c.t.Error(err)
					}
					n.restart(c.t)
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				for range 5 {
					c := startCluster(t, 3, Options{ReadLease: true})
					leader := c.leader()
					follower := c.after(leader)
					c.waitFor("a read lease", leader.LeaderRead)
					replaceLeader(c, leader)
					waitForOtherLeader(follower, leader)
					if leader.LeaderRead() {
						t.Error("the old leader has a read lease although there is a new leader")
					}
					c.propose(follower, "x")
					if leader.LeaderRead() {
						t.Error("the old leader has a read lease after a write on the new leader")
					}
					c.stop()
				}
			})
		})
	}
}

func TestReadLeaseIsOffByDefault(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 3, Options{})
		defer c.stop()
		leader := c.leader()
		c.propose(leader, "x")
		time.Sleep(3 * time.Second)
		if leader.LeaderRead() {
			t.Error("LeaderRead is true, want false")
		}
	})
}

func TestWaitApplied(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 1, Options{})
		defer c.stop()
		n := c.nodes[1]
		c.propose(n, "x")
		synctest.Wait() // Propose can return before the applied index changes
		next := n.Status().Applied + 1
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if err := n.WaitApplied(ctx, next); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("wait without a new entry: error is %v, want %v", err, context.DeadlineExceeded)
		}
		done := make(chan error)
		go func() { done <- n.WaitApplied(context.Background(), next) }()
		synctest.Wait()
		c.propose(n, "y")
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// A follower is suspended just after it has read its clock, and then answers the heartbeats that
// have arrived meanwhile. Its promise must outlast the lease that these answers give the leader.
func TestPromiseOfSuspendedFollowerOutlastsTheLease(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		const suspension = 700 * time.Millisecond
		c := startCluster(t, 3, Options{ReadLease: true})
		defer c.stop()
		leader := c.leader()
		follower := c.after(leader)
		third := c.after(follower)
		if err := follower.stop(); err != nil {
			t.Fatal(err)
		}
		var suspends atomic.Bool
		resumed := make(chan struct{})
		follower.now = func() int64 {
			now := c.now()
			if suspends.Swap(false) {
				time.Sleep(suspension)
				c.net.mu.Lock()
				c.net.disconnected[[2]uint64{leader.id, follower.id}] = true // its answers still arrive
				c.net.mu.Unlock()
				close(resumed)
			}
			return now
		}
		follower.restart(t)
		time.Sleep(3 * time.Second)

		c.net.setConnected(leader.id, third.id, false)
		third.PeerDown(leader.id)
		suspends.Store(true)
		<-resumed
		time.Sleep(time.Millisecond)
		c.setIsolated(leader, true)
		follower.PeerDown(leader.id)
		if !leader.LeaderRead() {
			t.Fatal("the leader has no lease")
		}
		c.waitFor("a new leader", func() bool { return follower.Status().Role == Leader || third.Status().Role == Leader })
		if leader.LeaderRead() {
			t.Error("the old leader still has its lease after the election of a new one")
		}
	})
}
