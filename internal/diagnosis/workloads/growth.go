package workloads

import (
	"fmt"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/kv"
)

// Sizes contains what a runaway program lets grow.
type Sizes struct{ Keys, Leases, LiveBytes, HistoryBytes int64 }

// A size is a finding if it has grown in each of growthSteps consecutive steps.
const growthStep, growthSteps = 5 * time.Second, 6

const writerAdvice = "if that is not intended, stop the writer; a sample shows it with its keys"

const sampleKeys = "concord doctor --keys"

// growthRules lists the sizes, each before those that grow with it.
var growthRules = []struct {
	what          string
	of            func(Sizes) int64
	minStep       int64
	next, command string
}{
	{"leases", func(s Sizes) int64 { return s.Leases }, 50,
		"if that is not intended, let the program reuse or revoke its leases; see who has them", "concord top --callers"},
	{"MiB of keys and values", func(s Sizes) int64 { return s.LiveBytes >> 20 }, 2, writerAdvice, sampleKeys},
	{"keys", func(s Sizes) int64 { return s.Keys }, 100, writerAdvice, sampleKeys},
	{"MiB of old revisions", func(s Sizes) int64 { return s.HistoryBytes >> 20 }, 4,
		"check the automatic compaction; " + writerAdvice, sampleKeys},
}

// Growth finds steady growth before it reaches a limit. Only one goroutine may use it.
type Growth struct{ samples []sample }

type sample struct {
	Sizes
	at time.Time
}

// Findings measures the sizes if that is due, and describes the first one that keeps growing.
func (g *Growth) Findings(measure func() Sizes) []kv.Finding {
	if n := len(g.samples); n == 0 || time.Since(g.samples[n-1].at) >= growthStep {
		g.samples = append(g.samples[max(0, n-growthSteps):], sample{Sizes: measure(), at: time.Now()})
	}
	first, last := g.samples[0], g.samples[len(g.samples)-1]
	for _, rule := range growthRules {
		steps := 0
		for i, s := range g.samples[1:] {
			if rule.of(s.Sizes)-rule.of(g.samples[i].Sizes) >= rule.minStep {
				steps++
			}
		}
		if steps == growthSteps {
			problem := fmt.Sprintf("the data keeps growing: from %d to %d %s in %v",
				rule.of(first.Sizes), rule.of(last.Sizes), rule.what, last.at.Sub(first.at).Round(time.Second))
			f := kv.NewFinding(kinds.Load, "", problem, rule.next)
			f.Command = rule.command
			return []kv.Finding{f}
		}
	}
	return nil
}
