package replica

import (
	"fmt"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/replica/core"
)

// A follower forwards a command while it is cut off, and returns after the request IDs of this time
// can be forgotten.
func TestOldCommandIsNotForwarded(t *testing.T) {
	t.Parallel()
	for _, newLeader := range []bool{false, true} {
		t.Run(fmt.Sprint("new leader: ", newLeader), func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				c := startCluster(t, 3, Options{})
				defer c.stop()
				leader := c.leader()
				follower := c.after(leader)
				c.propose(follower, "first")
				c.setIsolated(follower, true)
				if _, err := follower.Propose(t.Context(), []byte("old")); err == nil {
					t.Fatal("a follower that is cut off has committed a command")
				}
				if newLeader {
					if err := leader.stop(); err != nil {
						t.Fatal(err)
					}
					leader.restart(t)
				}
				time.Sleep(core.MaxGroupAge)
				c.setIsolated(follower, false)
				c.waitFor("a leader of the follower", func() bool { return follower.state.Load().Leader != 0 })
				c.propose(follower, "new")
				if n := follower.executions("old"); n != 0 {
					t.Errorf("the old command was executed %d times, want 0", n)
				}
			})
		})
	}
}
