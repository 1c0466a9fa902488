package replica

import (
	"math/bits"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/need"
)

func FuzzReports(f *testing.F) {
	f.Add((&report{condition: condition{FaultFull, Leaving, true, true, true, true}, member: 1, receivesFrom: []uint64{2, 3}}).append(nil, 5), uint64(1))
	f.Add([]byte{0xff}, uint64(1<<60))
	f.Fuzz(func(t *testing.T, data []byte, count uint64) {
		reports, err := parseReports(data, count, 0)
		if err != nil {
			return
		}
		data = nil
		for _, r := range reports {
			data = r.append(data, 0)
		}
		if again, err := parseReports(data, count, 0); err != nil || !reflect.DeepEqual(again, reports) {
			t.Errorf("got %+v (%v), want %+v", again, err, reports)
		}
	})
}

// eachNetwork calls check for all sets of links between n voters. Bit b of links[a] is a link, and
// each clique is a set of bits.
func eachNetwork(n int, check func(links, cliques []uint)) {
	links, cliques := make([]uint, n), []uint(nil)
	for set := range uint(1) << (n * (n - 1) / 2) {
		cliques = append(cliques[:0], 0)
		for a := range n {
			links[a] = 1 << a
			for b := range a {
				links[a], links[b], set = links[a]|set&1<<b, links[b]|set&1<<a, set>>1
			}
			for _, g := range cliques {
				if g&^links[a] == 0 {
					cliques = append(cliques, g|1<<a)
				}
			}
		}
		check(links, cliques)
	}
}

func TestLargestClique(t *testing.T) {
	eachNetwork(5, func(links, cliques []uint) {
		want := 0
		for _, g := range cliques {
			want = max(want, bits.OnesCount(g))
		}
		if got := largestClique([]uint64{0, 1, 2, 3, 4}, func(a, b uint64) bool { return links[a]>>b&1 == 1 }); got != want {
			t.Fatalf("links %05b: got %d, want %d", links, got, want)
		}
	})
}

// The grade gradeReachesAll depends on this fact.
func TestOneVoterReachesAllMajorityCliques(t *testing.T) {
	need.Long(t)
	for n := 2; n <= 7; n++ {
		eachNetwork(n, func(links, cliques []uint) {
			var served uint
			for _, g := range cliques {
				if bits.OnesCount(g) > n/2 {
					served |= g
				}
			}
			if !slices.ContainsFunc(links, func(reached uint) bool { return served&^reached == 0 }) {
				t.Fatalf("links %07b: no voter reaches %07b", links, served)
			}
		})
	}
}

// Otherwise, the followers of an overloaded leader would resend their groups in an endless loop.
func TestFullLeaderRequestsNoGroups(t *testing.T) {
	t.Parallel()
	s := newSimulation(t, 1, 3, Options{MaxEntryBytes: 1})
	s.run(3 * time.Second)
	c, g := s.find(Leader).core, new(Group)
	g.Add(make([]byte, 100))
	for stream := range uint64(4) {
		m := forwardMessage{term: c.state.Term, incarnation: 1, stream: stream + 1, seq: stream + 1, count: 1, data: g.Data}
		if err := c.receiveForward(s.find(Follower).id, m); err != nil || len(c.out.Messages) > 0 {
			t.Fatalf("group %d: %d responses (%v), want none", stream+1, len(c.out.Messages), err)
		}
	}
}
