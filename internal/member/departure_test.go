package member

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
)

func (c *testCluster) put(i int, key string) {
	c.t.Helper()
	c.waitFor(func() error {
		ctx, cancel := context.WithTimeout(c.t.Context(), 5*time.Second)
		defer cancel()
		_, err := c.nodes[i].Put(ctx, key, "1")
		return err
	})
}

func TestDepartingVotersHandOverTheirVotes(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		voters int
		leave  bool
	}{
		"three stop": {3, false}, "three leave": {3, true},
		"one stops": {1, false}, "one leaves": {1, true},
	} {
		t.Run(name, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				c := newTestCluster(t, tc.voters)
				c.openAll()
				c.put(0, "before")
				var heirs []int
				for range tc.voters {
					heirs = append(heirs, c.openNew())
				}
				var stops sync.WaitGroup
				for i := range tc.voters {
					stops.Go(func() {
						if tc.leave {
							if err := c.nodes[i].Leave(t.Context()); err != nil {
								t.Errorf("leave: %v", err)
							}
						}
						c.close(i)
					})
				}
				stops.Wait()
				c.waitVoters(heirs...)
				c.put(heirs[0], "after")
				checkValue(t, c.nodes[heirs[0]], "before", "1")
			})
		})
	}
}

// The only voter stops for good, and its heir crashes at once.
func TestHeirRestartsAfterHandover(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 1)
		c.openAll()
		c.put(0, "k")
		heir := c.openNew()
		c.waitLearner(heir)
		c.close(0)
		c.kill(heir)
		c.checkOnlyVoter(heir)
	})
}

// The follower asks the leader while that one transfers the leadership. Virtual time leaves no room
// for this order.
func TestLeaderAndFollowerStopTogether(t *testing.T) {
	t.Parallel()
	for round := range 3 {
		t.Run(fmt.Sprint("round ", round), func(t *testing.T) {
			t.Parallel()
			c := newTestClusterOn(t, realNetwork{t}, 3, slowElections())
			c.openAll()
			c.lead(0)
			c.put(1, "k")
			results := make(chan error, 2)
			for _, n := range c.nodes[:2] {
				go func() { results <- n.Stop() }()
			}
			checkErr(t, "stops", errors.Join(<-results, <-results), ErrMajorityLost)
			c.close(2)
		})
	}
}

func TestCleanStopStoresCommitIndex(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 1)
		c.openAll()
		c.put(0, "k")
		commit := c.nodes[0].replica.Status().Commit
		c.close(0)
		report, err := wal.Verify(vfs.OS(), filepath.Join(c.dirs[0], "wal"))
		if err != nil || report.State.Commit < commit {
			t.Errorf("the stored commit index is %d (%v), want at least %d", report.State.Commit, err, commit)
		}
	})
}

func TestConcurrentChangesOfTheAutopilot(t *testing.T) {
	t.Parallel()
	n := open(t, t.TempDir())
	var inner error
	err := n.ChangeAutopilot(t.Context(), func(a *kv.Autopilot) {
		inner = n.ChangeAutopilot(t.Context(), func(a *kv.Autopilot) { a.DeadAfter = time.Hour })
		a.LeaderZone = "a"
	})
	if s := n.Settings(); errors.Join(err, inner) != nil || s.DeadAfter != time.Hour || s.LeaderZone != "a" {
		t.Errorf("settings %+v (%v, %v), want both changes", s, err, inner)
	}
}

// heldEntries drops the log entries that a member sends while held is true.
type heldEntries struct {
	replica.Transport
	held *atomic.Bool
}

func (h heldEntries) Send(to uint64, ch transport.Channel, payload []byte) bool {
	if ch == transport.Append && h.held.Load() {
		return false
	}
	return h.Transport.Send(to, ch, payload)
}

func TestNeededVoterWaitsForSlowDistantHeir(t *testing.T) {
	t.Parallel()
	for delay, want := range map[time.Duration]error{10 * time.Second: nil, time.Hour: ErrMajorityLost} {
		t.Run(delay.String(), func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				var held atomic.Bool
				c := newTestClusterOn(t, newVirtualNetwork(30*time.Millisecond), 1, func(c *Config) {
					c.Hooks.WrapTransport = func(inner replica.Transport) replica.Transport { return heldEntries{inner, &held} }
				})
				c.openAll()
				c.waitLearner(c.openNew())
				held.Store(true)
				c.put(0, "k")
				time.Sleep(5 * time.Second) // the heir no longer keeps up
				defer time.AfterFunc(delay, func() { held.Store(false) }).Stop()
				began := time.Now()
				checkErr(t, "stop", c.nodes[0].Stop(), want)
				if took := time.Since(began); took > 25*time.Second {
					t.Errorf("the stop took %v, want at most 25s", took)
				}
				if want == nil {
					c.put(1, "after")
				}
			})
		})
	}
}
