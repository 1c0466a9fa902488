package replica

import (
	"sync"
	"testing"
	"time"
)

// TestDelayedProposals checks when delayed commands are applied, and that they share one log entry.
func TestDelayedProposals(t *testing.T) {
	const ms, delay = time.Millisecond, 80 * time.Millisecond
	type proposal struct {
		at, delay time.Duration
		follower  bool
	}
	for name, test := range map[string]struct {
		proposals []proposal
		applied   time.Duration
	}{
		"alone":                   {[]proposal{{0, delay, false}}, delay},
		"the first delay counts":  {[]proposal{{0, delay, false}, {30 * ms, delay, false}, {79 * ms, delay, false}}, delay},
		"on a follower":           {[]proposal{{0, delay, true}, {30 * ms, delay, true}}, delay},
		"a command without delay": {[]proposal{{0, delay, false}, {30 * ms, 0, false}}, 30 * ms},
		"a forwarded command":     {[]proposal{{0, delay, false}, {30 * ms, 0, true}}, 30 * ms},
		"delays on two members":   {[]proposal{{0, delay, true}, {30 * ms, delay, false}}, delay},
	} {
		t.Run(name, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				c := startCluster(t, 3, Options{})
				defer c.stop()
				leader := c.leader()
				c.propose(leader, "before")
				time.Sleep(time.Second)
				before, start := leader.Status().Commit, time.Now()
				var all sync.WaitGroup
				for i, p := range test.proposals {
					n := leader
					if p.follower {
						n = c.nodes[leader.id%3+1]
					}
					all.Go(func() {
						time.Sleep(p.at)
						_, _, err := n.ProposeTimed(t.Context(), []byte("x"), p.delay)
						if took := time.Since(start); err != nil || took < test.applied || took > test.applied+10*ms {
							t.Errorf("proposal %d returned %v after %v, want success after %v", i, err, took, test.applied)
						}
					})
				}
				all.Wait()
				time.Sleep(time.Second)
				if entries := leader.Status().Commit - before; entries != 1 {
					t.Errorf("the proposals needed %d log entries, want 1", entries)
				}
			})
		})
	}
}
