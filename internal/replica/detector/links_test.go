package detector

import (
	"math/bits"
	"slices"
	"testing"

	"github.com/concord-kv/concord/test/harness/need"
)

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

// The grade GradeReachesAll depends on this fact.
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
