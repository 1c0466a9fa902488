package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/test/harness/fakereplica"
)

// startLoad proposes commands on all running members until stop is called. stop returns
// the acknowledged commands, and the longest time without one. It may be called several
// times.
func (c *testCluster) startLoad(callers int) (stop func() (outage time.Duration, acknowledged []string)) {
	c.loads++
	load := c.loads
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	var mu sync.Mutex
	last, outage, acknowledged := time.Now(), time.Duration(0), []string(nil)
	for i := range callers {
		wg.Go(func() {
			for k := 0; ctx.Err() == nil; k++ {
				n := c.net.target(0, uint64((i+k)%len(c.nodes)+1))
				if n == nil {
					time.Sleep(time.Millisecond)
					continue
				}
				cmd := fmt.Sprintf("load %d-%d-%d", load, i, k)
				callCtx, cancelCall := context.WithTimeout(ctx, 10*time.Second)
				_, err := n.Propose(callCtx, []byte(cmd))
				cancelCall()
				if err == nil {
					mu.Lock()
					outage, last = max(outage, time.Since(last)), time.Now()
					acknowledged = append(acknowledged, cmd)
					mu.Unlock()
				}
				time.Sleep(5 * time.Millisecond)
			}
		})
	}
	return func() (time.Duration, []string) {
		cancel()
		wg.Wait()
		return max(outage, time.Since(last)), acknowledged
	}
}

// checkOutages checks the median and the maximum.
func checkOutages(t *testing.T, outages []time.Duration, maxMedian, maxAny time.Duration) {
	t.Helper()
	slices.Sort(outages)
	median, longest := outages[len(outages)/2], outages[len(outages)-1]
	t.Logf("outages: median %v, maximum %v", median, longest)
	if median > maxMedian {
		t.Errorf("the median of the outages is %v, want at most %v", median, maxMedian)
	}
	if longest > maxAny {
		t.Errorf("the longest outage is %v, want at most %v", longest, maxAny)
	}
}

// The connections of a killed leader are closed, so that the followers do not wait for
// the election timeout.
func TestLeaderIsKilled(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 3, Options{})
		defer c.stop()
		var outages []time.Duration
		var commands []string
		for range 15 {
			leader := c.leader()
			stop := c.startLoad(2)
			time.Sleep(300 * time.Millisecond)
			if err := leader.stop(); err != nil {
				t.Fatal(err)
			}
			time.Sleep(1500 * time.Millisecond)
			outage, acknowledged := stop()
			outages = append(outages, outage)
			commands = append(commands, acknowledged...)
			leader.restart(t)
		}
		c.checkCommands(commands)
		checkOutages(t, outages, 300*time.Millisecond, 1200*time.Millisecond)
	})
}

// The connections of an isolated leader stay open, so that the outage is the shorter
// election timeout of the two followers, each from 1 to 2 s. The number of rounds is
// large enough for a stable median, and for split votes, after which the next campaign
// must not wait for another election timeout.
func TestLeaderIsIsolated(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 3, Options{})
		defer c.stop()
		var outages []time.Duration
		var commands []string
		for i := range 400 {
			leader := c.leader()
			follower := c.after(leader)
			c.setIsolated(leader, true)
			began := time.Now()
			cmd := fmt.Sprint("round ", i)
			c.propose(follower, cmd)
			outages = append(outages, time.Since(began))
			commands = append(commands, cmd)
			c.setIsolated(leader, false)
			c.waitFor("the old leader to catch up with the new one", func() bool { // with a shorter log, it could not be elected
				return leader.Status().Leader == follower.Status().Leader && leader.Status().LastIndex >= follower.Status().LastIndex
			})
		}
		c.checkCommands(commands)
		// A voter that was cut off in an earlier round can still wait for CampaignDelay. That must
		// be rare, and within the promised time.
		checkOutages(t, outages, 1500*time.Millisecond, 10*time.Second)
		prompt := slices.DeleteFunc(outages, func(d time.Duration) bool { return d > core.CampaignDelay*time.Second })
		if len(prompt) < 396 {
			t.Errorf("only %d of 400 elections started without a delay", len(prompt))
		}
		checkOutages(t, prompt, 1500*time.Millisecond, 3*time.Second)
	})
}

// checkNoLeader checks that n rejects proposals and reads.
func checkNoLeader(t *testing.T, n *testNode, cmd string) {
	t.Helper()
	if _, err := n.Propose(context.Background(), []byte(cmd)); !errors.Is(err, ErrNoLeader) || errors.Is(err, ErrOutcomeUnknown) {
		t.Errorf("propose without a leader: error is %v, want %v", err, ErrNoLeader)
	}
	if err := n.ReadIndex(context.Background()); !errors.Is(err, ErrNoLeader) {
		t.Errorf("read without a leader: error is %v, want %v", err, ErrNoLeader)
	}
}

func TestQuorumIsLost(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 3, Options{NoLeaderTimeout: 3 * time.Second})
		defer c.stop()
		leader := c.leader()
		c.propose(leader, "before")
		for _, n := range c.nodes {
			if n != leader {
				if err := n.stop(); err != nil {
					t.Fatal(err)
				}
			}
		}
		c.waitFor("the leader to step down", func() bool { return leader.Status().Leader == 0 })
		began := time.Now()
		checkNoLeader(t, leader, "rejected")
		if took := time.Since(began); took > 4*time.Second {
			t.Errorf("the calls failed after %v, want at most 4s", took)
		}
		for _, n := range c.nodes {
			if n != leader {
				n.restart(t)
			}
		}
		c.waitFor("the old leader to know a leader", func() bool { return leader.Status().Leader != 0 })
		synctest.Wait() // the member publishes its status before it accepts commands again
		c.propose(leader, "after")
		if n := leader.executions("rejected"); n != 0 {
			t.Errorf("the rejected command was executed %d times, want 0", n)
		}
	})
}

// A member that restarts without a majority has applied the same commands as before.
func TestRestartWithoutQuorum(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 3, Options{})
		defer c.stop()
		n := c.after(c.leader())
		c.propose(n, "before")
		time.Sleep(time.Second) // the log is idle
		for _, n := range c.nodes {
			if err := n.stop(); err != nil {
				t.Fatal(err)
			}
		}
		n.restart(t)
		c.waitFor("the restarted member to apply the last command", func() bool { return n.executions("before") == 1 })
		for _, other := range c.nodes {
			if other != n {
				other.restart(t)
			}
		}
	})
}

// A learner also saves the commit index while its log is idle.
func TestLearnerSavesCommitIndex(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 1, Options{})
		defer c.stop()
		leader, learner := c.leader(), c.add(2)
		c.change(leader, "add 2", MemberChange{Kind: AddLearner, ID: 2})
		learner.start(t)
		c.checkCommands(nil) // the learner has received the log
		// The learner writes the entry before the leader commits it.
		leader.log.(*fakereplica.Log).SetBeforeAppend(func() error { <-time.After(10 * time.Millisecond); return nil })
		c.propose(leader, "last")
		time.Sleep(time.Second) // the log is idle
		if saved, applied := learner.log.State().Commit, leader.Status().Applied; saved != applied {
			t.Errorf("commit index on the learner's disk is %d, want %d", saved, applied)
		}
	})
}

func TestStoppedMemberSavesCommitIndexIfItHasADirectory(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 3, Options{})
		n := c.leader()
		c.propose(n, "last")
		synctest.Wait()
		c.stop()
		expect := func(name string, want int) {
			t.Helper()
			writes := 0
			n.log.(*fakereplica.Log).SetBeforeAppend(func() error { writes++; return nil })
			if err := n.StoreCommitIndex(); err != nil || writes != want {
				t.Errorf("%s: %d writes and the error %v, want %d writes", name, writes, err, want)
			}
		}
		n.SetFault(FaultNoDirectory)
		expect("without a directory", 0)
		n.SetFault(NoFault)
		expect("with a directory", 1)
		expect("already saved", 0)
		if saved := n.log.State().Commit; saved != n.Applied() {
			t.Errorf("commit index on the disk is %d, want %d", saved, n.Applied())
		}
	})
}

// On a slow disk, the commit index must not cause a second write after each command.
func TestSlowDiskSavesCommitIndexOnlyWhenIdle(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 1, Options{})
		defer c.stop()
		n := c.leader()
		synctest.Wait() // the new leader writes an empty entry, which must not be counted
		var writes atomic.Int32
		n.log.(*fakereplica.Log).SetBeforeAppend(func() error {
			writes.Add(1)
			time.Sleep(150 * time.Millisecond) // longer than a heartbeat interval
			return nil
		})
		const commands = 5
		for i := range commands {
			c.propose(n, fmt.Sprint(i))
			time.Sleep(50 * time.Millisecond)
		}
		if w := writes.Load(); w != commands {
			t.Errorf("%d commands caused %d log writes, want %d", commands, w, commands)
		}
	})
}

// After a restart, a removed member must be able to vote: it can be the only member with the newest
// entries.
func TestRemovedMemberSavesNoCommitIndex(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 2, Options{})
		defer c.stop()
		n := c.leader()
		c.change(n, "remove the leader", MemberChange{Kind: RemoveMember, ID: n.id})
		time.Sleep(time.Second) // the log is idle
		if saved, applied := n.log.State().Commit, n.Status().Applied; saved >= applied {
			t.Errorf("commit index on disk is %d, want less than the index %d of the removal", saved, applied)
		}
	})
}

// A learner never campaigns. It must still notice that the leader is gone.
func TestLearnerLosesLeader(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 1, Options{})
		defer c.stop()
		leader, learner := c.leader(), c.add(2)
		c.change(leader, "add 2", MemberChange{Kind: AddLearner, ID: 2})
		learner.start(t)
		c.propose(leader, "before")
		c.checkCommands([]string{"before"})
		select {
		case <-learner.Changed():
			t.Errorf("the leader changed to %x without a reason", learner.Status().Leader)
		case <-time.After(time.Minute):
		}
		c.setIsolated(leader, true)
		c.waitFor("the learner to lose its leader", func() bool { return learner.Status().Leader == 0 })
		checkNoLeader(t, learner, "rejected")
		c.setIsolated(leader, false)
		c.waitFor("the learner to find its leader", func() bool { return learner.Status().Leader == 1 })
		c.propose(learner, "after")
		c.checkCommands([]string{"before", "after"})
	})
}

func TestTransferLeader(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 3, Options{})
		defer c.stop()
		stop := c.startLoad(4)
		defer stop()
		for i := range 6 {
			leader := c.leader()
			to := c.after(leader).id
			if i%2 == 1 {
				to = 0 // the leader chooses
			}
			caller := leader
			if i > 2 {
				caller = c.after(leader)
			}
			c.waitFor("the caller to follow the leader", func() bool {
				s := caller.Status()
				return s.Leader == leader.id && s.Term == leader.Status().Term
			})
			if err := caller.TransferLeader(context.Background(), to); err != nil {
				t.Fatalf("transfer leadership from %d to %d: %v", leader.id, to, err)
			}
			if got := c.leader(); got == leader || to != 0 && got.id != to {
				t.Errorf("the leader is %d after a transfer from %d to %d", got.id, leader.id, to)
			}
		}
		outage, acknowledged := stop()
		if outage > 500*time.Millisecond {
			t.Errorf("the longest outage is %v, want at most 500ms", outage)
		}
		c.checkCommands(acknowledged)
	})
}
