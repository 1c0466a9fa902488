package replica

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/test/harness/fakereplica"
)

func TestPropose(t *testing.T) {
	t.Parallel()
	for _, n := range []int{1, 3, 5} {
		t.Run(fmt.Sprint("members=", n), func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				c := startCluster(t, n, Options{})
				defer c.stop()
				c.leader()
				var wg sync.WaitGroup
				var commands []string
				for id, node := range c.nodes {
					for i := range 50 {
						cmd := fmt.Sprintf("%d-%d", id, i)
						commands = append(commands, cmd)
						wg.Go(func() { c.propose(node, cmd) })
					}
				}
				wg.Wait()
				c.checkCommands(commands)
			})
		})
	}
}

func TestOnlyVoterStartsWithoutDelay(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 1, Options{})
		defer c.stop()
		began := time.Now()
		c.propose(c.nodes[1], "x")
		if took := time.Since(began); took > 50*time.Millisecond {
			t.Errorf("the first proposal took %v, want at most 50ms", took)
		}
	})
}

func TestProposeAsLeader(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 3, Options{})
		defer c.stop()
		leader := c.leader()
		c.waitFor("leadership", func() bool { return leader.Leadership().Term != 0 })
		term, follower := leader.Leadership().Term, c.after(leader)
		for _, test := range []struct {
			name string
			node *testNode
			term uint64
			want error
		}{
			{"leader", leader, term, nil},
			{"leader in an earlier term", leader, term - 1, ErrNotLeader},
			{"follower", follower, term, ErrNotLeader},
		} {
			if _, err := test.node.ProposeAsLeader(context.Background(), test.term, []byte(test.name)); !errors.Is(err, test.want) {
				t.Errorf("%s: error is %v, want %v", test.name, err, test.want)
			}
		}

		// The proposal of an isolated leader must not be executed after another leader
		// was elected.
		c.setIsolated(leader, true)
		late := make(chan error, 1)
		go func() {
			_, err := leader.ProposeAsLeader(context.Background(), term, []byte("isolated"))
			late <- err
		}()
		c.propose(follower, "other leader")
		c.setIsolated(leader, false)
		if err := <-late; !errors.Is(err, ErrNotLeader) {
			t.Errorf("isolated leader: error is %v, want %v", err, ErrNotLeader)
		}
		c.checkCommands([]string{"leader", "other leader"})
		if n := leader.executions("isolated"); n != 0 {
			t.Errorf("the proposal of the isolated leader was executed %d times, want 0", n)
		}
	})
}

func TestProposalLimits(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 1, Options{MaxPending: 10, MaxPendingBytes: 1000, MaxCommandBytes: 500})
		defer c.stop()
		n := c.nodes[1]
		c.propose(n, "first")
		expect := func(name string, size int, want error) {
			t.Helper()
			_, err := n.Propose(context.Background(), make([]byte, size))
			if !errors.Is(err, want) || errors.Is(err, ErrOutcomeUnknown) {
				t.Errorf("%s: error is %v, want %v", name, err, want)
			}
		}
		expect("command of 501 bytes", 501, ErrTooLarge)
		for _, test := range []struct {
			name        string
			count, size int // of the pending proposals
			newSize     int
		}{
			{"count", 10, 1, 1},
			{"bytes", 2, 400, 400},
		} {
			var wg sync.WaitGroup
			unblock := make(chan struct{})
			n.log.(*fakereplica.Log).SetBeforeAppend(func() error { <-unblock; return nil })
			for i := range test.count {
				wg.Go(func() { c.propose(n, strings.Repeat(string(rune('a'+i)), test.size)+test.name) })
			}
			synctest.Wait()
			expect(test.name, test.newSize, ErrOverloaded)
			close(unblock)
			wg.Wait()
		}
		if count, bytes := n.Pending(); count != 0 || bytes != 0 {
			t.Errorf("%d proposals with %d bytes are pending at the end, want 0 and 0", count, bytes)
		}
	})
}

func TestSingleCommandMayExceedPendingBytes(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 1, Options{MaxPendingBytes: 100})
		defer c.stop()
		c.propose(c.leader(), strings.Repeat("x", 101))
	})
}

// Callers return at random times, because their contexts end. No caller may receive the
// result of another one. A command whose outcome is known must not be executed.
func TestContextEnds(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 3, Options{})
		defer c.stop()
		c.leader()
		var wg sync.WaitGroup
		var failed atomic.Int64
		var notExecuted sync.Map
		checkError := func(cmd string, err error) {
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s: error is %v, want %v", cmd, err, context.DeadlineExceeded)
			}
			if !errors.Is(err, ErrOutcomeUnknown) {
				notExecuted.Store(cmd, true)
			}
		}
		for i := range 200 {
			wg.Go(func() {
				for k := range 20 {
					ctx, cancel := context.WithTimeout(context.Background(), time.Duration((i*7+k*13)%40)*time.Microsecond)
					cmd := fmt.Sprint(i, "-", k)
					result, err := c.nodes[uint64(i%3+1)].Propose(ctx, []byte(cmd))
					if err != nil {
						failed.Add(1)
						checkError(cmd, err)
					} else if result != cmd {
						t.Errorf("%s: result is %v", cmd, result)
					}
					cancel()
				}
			})
		}
		wg.Wait()
		if failed.Load() == 0 {
			t.Error("no context ended during a call")
		}
		ended, cancel := context.WithCancel(context.Background())
		cancel()
		n := c.nodes[1]
		if _, err := n.Propose(ended, []byte("ended")); !errors.Is(err, context.Canceled) || errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("propose with an ended context: error is %v, want %v", err, context.Canceled)
		}
		notExecuted.Store("ended", true)
		if err := n.ReadIndex(ended); !errors.Is(err, context.Canceled) {
			t.Errorf("read with an ended context: error is %v, want %v", err, context.Canceled)
		}
		c.propose(n, "last")
		c.checkCommands([]string{"last"})
		notExecuted.Range(func(cmd, _ any) bool {
			if n := n.executions(cmd.(string)); n != 0 {
				t.Errorf("%s was executed %d times, want 0", cmd, n)
			}
			return true
		})
		for _, n := range c.nodes {
			c.waitFor("the end of all proposals", func() bool { count, _ := n.Pending(); return count == 0 })
		}
	})
}

// The followers take turns, so a forwarded command waits whenever an entry is committed.
func TestForwardedCommandsDoNotStarveTheLeader(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		const syncTime = 50 * time.Millisecond
		c := startCluster(t, 3, Options{})
		defer c.stop()
		leader := c.leader()
		for _, n := range c.nodes {
			n.setDiskDelay(syncTime)
		}
		var load sync.WaitGroup
		defer load.Wait()
		for i, follower := range []*testNode{c.after(leader), c.after(c.after(leader))} {
			for caller := range 3 {
				load.Go(func() {
					time.Sleep(time.Duration(3*i+caller) * syncTime / 4)
					for n := range 40 {
						c.propose(follower, fmt.Sprint(follower.id, "-", caller, "-", n))
					}
				})
			}
		}
		time.Sleep(10 * syncTime)
		for n := range 5 {
			began := time.Now()
			c.propose(leader, fmt.Sprint("own-", n))
			if took := time.Since(began); took > 4*syncTime {
				t.Errorf("a command of the leader took %v, want at most %v", took, 4*syncTime)
			}
		}
	})
}
