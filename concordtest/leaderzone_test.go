package concordtest

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord"
)

// The only voter of the leader zone loses its link for 4 of every 18 election timeouts. Each loss
// costs an election if it leads.
func TestFlappingMemberLeadsEverMoreRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const flapping, flaps = 2, 12
		c := Start(t, 3, concord.Timing(election/5, election))
		c.Kill(flapping)
		c.opts = append(c.opts, concord.Zone("near"))
		c.Restart(flapping)
		c.WaitReady()
		if err := c.Node(0).ChangeSettings(t.Context(), func(s *concord.Settings) { s.LeaderZone = "near" }); err != nil {
			t.Fatal(err)
		}
		awaitReturn := func() {
			t.Helper()
			for deadline := time.Now().Add(620 * election); c.Leader() != flapping; time.Sleep(election) {
				if time.Now().After(deadline) {
					t.Fatal("the leadership does not move to the leader zone")
				}
			}
		}
		awaitReturn()
		var ledAt []int
		for i := range flaps {
			if c.Leader() == flapping {
				ledAt = append(ledAt, i)
			}
			c.Partition([]int{flapping})
			time.Sleep(4 * election)
			c.Heal()
			time.Sleep(14 * election)
		}
		if len(ledAt) > 4 {
			t.Errorf("the member was the leader at the flaps %v, want at most 4 of %d", ledAt, flaps)
		}
		awaitReturn()
	})
}
