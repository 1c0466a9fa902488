package replica

import (
	"fmt"
	"sync"
	"testing"
	"time"
)

// callRepeatedly starts the callers one after another within the time spread. Each makes eight
// calls. It returns the longest duration of the last four, for which the round trip is known.
func callRepeatedly(callers int, spread time.Duration, call func(name string)) (longest time.Duration) {
	var mu sync.Mutex
	var all sync.WaitGroup
	for i := range callers {
		all.Go(func() {
			for k := range 8 {
				began := time.Now()
				call(fmt.Sprint(i, "-", k))
				if k >= 4 {
					mu.Lock()
					longest = max(longest, time.Since(began))
					mu.Unlock()
				}
			}
		})
		time.Sleep(spread / time.Duration(callers))
	}
	all.Wait()
	return longest
}

func TestNoCallWaitsForAnotherRoundTrip(t *testing.T) {
	const roundTrip = 30 * time.Millisecond
	for name, test := range map[string]struct {
		follower, read bool
		want           time.Duration
	}{
		"write on the leader": {want: roundTrip},
		"write on a follower": {follower: true, want: 2 * roundTrip},
		"read on the leader":  {read: true, want: roundTrip},
		"read on a follower":  {follower: true, read: true, want: roundTrip},
	} {
		for _, callers := range []int{3, 33} {
			t.Run(fmt.Sprint(name, "/", callers), func(t *testing.T) {
				virtualTime(t, func(t *testing.T) {
					c := startCluster(t, 3, Options{})
					defer c.stop()
					c.net.delay.Store(int64(roundTrip / 2))
					n := c.leader()
					if test.follower {
						n = c.after(n)
					}
					call := func(cmd string) { c.propose(n, cmd) }
					if test.read {
						call = func(string) { c.readIndex(n) }
					}
					time.Sleep(time.Second)
					call("first")
					if got := callRepeatedly(callers, test.want, call); got > test.want+commitDelay {
						t.Errorf("a call took %v, want %v", got, test.want)
					}
					c.checkCommands(nil)
				})
			})
		}
	}
}

func TestManyCallersShareEntries(t *testing.T) {
	const callers = 500
	for roundTrip, want := range map[time.Duration]uint64{200 * time.Microsecond: 50, 30 * time.Millisecond: 8} {
		t.Run(fmt.Sprint(roundTrip), func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				c := startCluster(t, 3, Options{})
				defer c.stop()
				c.net.delay.Store(int64(roundTrip / 2))
				leader := c.leader()
				c.propose(leader, "first")
				before := leader.Status().Commit
				callRepeatedly(callers, roundTrip, func(cmd string) { c.propose(leader, cmd) })
				if got := 8 * callers / (leader.Status().Commit - before); got < want {
					t.Errorf("an entry has %d commands on average, want at least %d", got, want)
				}
			})
		})
	}
}

func TestPipelineFollowsTheRoundTrip(t *testing.T) {
	var p pipeline
	var now int64
	for _, step := range []struct {
		idle, took time.Duration
		want       int
	}{{0, 10 * time.Millisecond, 10}, {0, 50 * time.Millisecond, 10}, {roundTripMemory, 50 * time.Millisecond, 2}, {0, 4 * time.Millisecond, 25}} {
		now += int64(step.idle)
		p.add(sentBatch{count: 100, sentAt: now})
		now += int64(step.took)
		p.finish(0, now)
		busy := p
		busy.add(sentBatch{count: 1})
		busy.load = 100
		if got := busy.minBatch(); got != step.want {
			t.Errorf("after %+v: a batch needs %d requests", step, got)
		}
	}
}

// The first of several forwarded groups is lost, so the leader reports the gap for each later one.
func TestGapIsFilledOnce(t *testing.T) {
	const groups = 5
	_, leader, followers := newIdleCluster(t, 3)
	c := followers[0].core
	for i := range groups {
		followers[0].propose(fmt.Sprint(i))
	}
	gap := forwardStatusMessage{term: c.state.Term, incarnation: c.incarnation, nextStream: 1}
	for range groups - 1 {
		c.receiveForwardStatus(leader.id, gap)
	}
	if got := len(c.out.Messages); got != groups {
		t.Errorf("the follower has resent %d groups, want %d", got, groups)
	}
}
