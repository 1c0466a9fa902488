package search

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/sys/bounds"
)

// dimension is a condition that lasts for a whole scenario, such as the distance between members.
type dimension struct {
	name  string
	share float64 // of the scenarios
	draw  func(*settings, *rand.Rand)
}

// The dimensions that other code refers to. A cluster cannot have both discovery and etcd's rules.
const (
	withSmallBounds = "small-bounds"
	withDiscovery   = "discovery"
	withEtcdRules   = "etcd"
)

var dimensions = []dimension{
	{withSmallBounds, 0.5, drawBounds},
	{"distance", 0.35, func(s *settings, rng *rand.Rand) {
		s.maxRoundTrip = pick[time.Duration](rng, 2, 30, 120, 200, 400, 400) * time.Millisecond
	}},
	{"slow-uplink", 0.15, func(s *settings, rng *rand.Rand) {
		s.slowSender = 1 + rng.IntN(s.founders+s.latecomers)
		s.uplinkRate = pick[int64](rng, 256<<10, 1<<20)
	}},
	{"slow-lookups", 0.15, func(s *settings, rng *rand.Rand) {
		s.lookupTime = pick(rng, 200*time.Millisecond, 1500*time.Millisecond, 5*time.Second)
	}},
	{"clock-rates", 0.15, func(s *settings, _ *rand.Rand) { s.clocksDiffer = true }},
	{"steady-writes", 0.1, useSteadyWrites},
	{"slow-start", 0.15, func(s *settings, rng *rand.Rand) { s.loadTime = 2*time.Second + upTo(rng, 3*time.Second) }},
	{withDiscovery, 0.2, func(s *settings, _ *rand.Rand) { s.discovers = true }},
	{withEtcdRules, 0.15, useEtcdRules},
	{"users", 0.2, func(s *settings, _ *rand.Rand) {
		s.users = true
		s.auth = true
	}},
	{"five-voters", 0.1, func(s *settings, _ *rand.Rand) { s.founders = 5 }},
}

// smallValues contains the values from which a scenario draws each bound.
var smallValues = map[bounds.Bound][]int{
	bounds.ForwardingStreams:  {maxMachines + 1}, // all running followers must fit
	bounds.PipelinedEntries:   {1, 3},
	bounds.EntryBytes:         {256, 4 << 10},
	bounds.MessageBytes:       {256, 4 << 10},
	bounds.LogCacheBytes:      {1, 4 << 10},
	bounds.LogSegmentBytes:    {16 << 10, 128 << 10},
	bounds.SnapshotChunkBytes: {100, 4 << 10},
	bounds.RevisionSamples:    {4, 16},
	bounds.CompactionStep:     {1, 8},
	bounds.ExpiryBatch:        {1, 3},
	bounds.WatchBatch:         {1, 5},
	bounds.JournalBlockBytes:  {64, 1 << 10},
	bounds.JournalFileBlocks:  {4, 32},
}

// drawBounds leaves some bounds large, because one small bound can keep another from being reached.
func drawBounds(s *settings, rng *rand.Rand) {
	s.bounds = map[bounds.Bound]int{}
	for _, b := range slices.Sorted(maps.Keys(smallValues)) {
		if pick(rng, false, true, true) {
			s.bounds[b] = pick(rng, smallValues[b]...)
		}
	}
}

// useSteadyWrites must follow the bounds and the distance. A leader commits two full entries per
// round trip. At 400 ms, those of 256 bytes carry fewer writes than arrive, and the backlog of such
// an overloaded cluster never ends.
func useSteadyWrites(s *settings, _ *rand.Rand) {
	s.steadyWrites = true
	if s.maxRoundTrip >= 200*time.Millisecond && s.bounds[bounds.EntryBytes] != 0 {
		s.bounds[bounds.EntryBytes] = slices.Max(smallValues[bounds.EntryBytes])
	}
}

// selection restricts the scenarios. Its zero value permits everything.
type selection struct {
	with    []string // dimensions of each scenario, and the faults around which its rounds are built
	without []string // dimensions, bounds and faults
}

// parseSelection parses two lists of names with commas.
func parseSelection(with, without string) (selection, error) {
	isSeparator := func(r rune) bool { return r == ',' || r == ' ' }
	s := selection{with: strings.FieldsFunc(with, isSeparator), without: strings.FieldsFunc(without, isSeparator)}
	for _, name := range slices.Concat(s.with, s.without) {
		isDimension := slices.ContainsFunc(dimensions, func(d dimension) bool { return d.name == name })
		isOmittedBound := smallValues[bounds.Bound(name)] != nil && s.omits(name)
		if !isDimension && !isOmittedBound && named(allFaults, name) == nil {
			return s, fmt.Errorf("unknown name %q; docs/contributing/search.md lists the names", name)
		}
	}
	for _, name := range s.with {
		if s.omits(name) {
			return s, fmt.Errorf("%s conflicts with another name, or needs the build tag smallbounds", name)
		}
	}
	return s, nil
}

func (s selection) forces(name string) bool { return slices.Contains(s.with, name) }

func (s selection) omits(name string) bool {
	switch {
	case name == withSmallBounds && !bounds.Variable:
		return true
	case name == withDiscovery && s.forces(withEtcdRules):
		return true
	}
	return slices.Contains(s.without, name)
}

// drawDimensions gives each dimension its own random numbers, so that the others keep their values
// if it is forced or omitted.
func (s *scenario) drawDimensions(selected selection) {
	for i, d := range dimensions {
		rng := rand.New(rand.NewPCG(s.seed, uint64(i+1)<<32))
		isWanted := rng.Float64() < d.share || selected.forces(d.name)
		conflicts := d.name == withEtcdRules && s.discovers
		if isWanted && !conflicts && !selected.omits(d.name) {
			d.draw(&s.settings, rng)
			s.dimensions = append(s.dimensions, d.name)
		}
	}
	maps.DeleteFunc(s.bounds, func(b bounds.Bound, _ int) bool { return selected.omits(string(b)) })
}

// describeDimensions returns the lines that the search prints with a failure.
func (s scenario) describeDimensions() string {
	var b strings.Builder
	fmt.Fprintf(&b, "dimensions %v: election timeout %v, lookups take %v, loading takes %v\n",
		s.dimensions, s.electionTimeout(), s.lookupTime, s.loadTime)
	if len(s.bounds) > 0 {
		fmt.Fprintf(&b, "bounds: %v\n", s.bounds)
	}
	if s.slowSender != 0 {
		fmt.Fprintf(&b, "n%d sends at most %d bytes per second\n", s.slowSender, s.uplinkRate)
	}
	if s.maxRoundTrip == 0 && !s.clocksDiffer {
		return b.String()
	}
	for number := 1; number <= s.founders+s.latecomers; number++ {
		fmt.Fprintf(&b, "n%d: %s\n", number, s.describePlace(number))
	}
	return b.String()
}
