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
	const commitDelay = 2 * time.Millisecond // for which the core may hold back a commit message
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
