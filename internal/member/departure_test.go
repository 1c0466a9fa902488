package member

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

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
		level  uint32
		leave  bool
	}{
		"three stop": {3, 0, false}, "three leave": {3, 0, true},
		"one stops": {1, 0, false}, "one leaves": {1, 0, true}, "one leaves at level 1": {1, 1, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newTestCluster(t, tc.voters, func(c *Config) { c.InitialLevel = tc.level })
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
	}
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
