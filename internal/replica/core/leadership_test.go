package core

import (
	"fmt"
	"testing"
	"time"
)

// A majority answers heartbeats, but receives no entries. Neither the acknowledgements of the
// minority nor the leader's own writes of further entries may delay its resignation.
func TestNewEntriesDoNotExcuseTheLeader(t *testing.T) {
	t.Parallel()
	for voters, syncTime := range map[int]time.Duration{5: 0, 3: 15 * time.Millisecond} {
		s, leader, followers := newIdleCluster(t, voters)
		s.delay = func(_, _ uint64) time.Duration { return 15 * time.Millisecond }
		waiting := 0
		write := func() { // collects calls as package replica does
			waiting++
			if leader.core.ReadyForGroup(waiting, int64(waiting)) {
				leader.groups++
				g := &Group{Seq: leader.groups}
				for ; waiting > 0; waiting-- {
					g.Add(fmt.Append(nil, g.Seq, waiting))
				}
				leader.diskBusy = s.now + int64(syncTime)
				leader.step(Input{Kind: InputPropose, Group: g})
			}
			s.run(137 * time.Millisecond)
		}
		for range 20 {
			write()
		}
		for _, f := range followers[:voters/2+1] {
			f.core.state.LostIndex = 1 // makes it ignore appends, without reporting a fault
		}
		began := s.now
		for leader.core.isLeader() && s.now-began < int64(time.Minute) {
			write()
		}
		if took := time.Duration(s.now - began); took > 4*time.Second {
			t.Errorf("%d voters: the leader stepped down after %v without a commit, want about 3s", voters, took)
		}
	}
}
