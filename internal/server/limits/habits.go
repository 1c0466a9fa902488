package limits

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/keys/wiring"
)

// habit is something that is harmless once, but suspicious if a caller does it all the time.
type habit int

const (
	conflicting habit = iota
	deleting
	missing
	loggingIn
	rewatching
	hoarding // opened watches minus ended ones
	reconnecting
	habitCount
)

// habitRules says when a habit is a finding. A measurement counts if it reaches minRate per second,
// and minShare of the caller's requests.
var habitRules = [habitCount]struct {
	kind              string
	minRate, minShare float64
	minMeasurements   int64
	minTotal          int64
	keep              time.Duration
	did, next         string
}{
	conflicting: {
		kind: kindConflicts, minRate: 5, minShare: 0.2, minMeasurements: 5, did: "sent %d writes whose comparison was false",
		next: "'concord doctor --keys' shows the keys; let the writers pause and read again before they retry, or use a lock",
	},
	deleting: {
		kind: kindDeletion, minRate: 10, minShare: 0.7, minTotal: manyKeys, keep: lossMemory, did: "deleted %d keys in many requests",
		next: "if that is a mistake, stop it; 'concord history' lists the revisions, and 'concord undo REV...' restores the keys",
	},
	missing: {
		kind: kindMissing, minRate: 0.4, minShare: 0.7, minMeasurements: 10, did: "sent %d reads that found no key",
		next: "if the program needs these keys, correct their names in the program, or write them; 'concord history' shows deletions",
	},
	loggingIn: {
		kind: kindLoad, minRate: 2, minMeasurements: 5, did: "logged in %d times with a password",
		next: "each login costs much CPU time: let the program reuse its login, or give it an access token",
	},
	rewatching: {
		kind: kindLoad, minRate: 20, minShare: 0.3, minMeasurements: 5, did: "opened and ended %d watches",
		next: "let the program keep its watches open",
	},
	hoarding: {
		kind: kindLoad, minRate: 5, minMeasurements: 10, did: "opened %d more watches than it has ended",
		next: "if the program leaks watches, restart it, and let it cancel them",
	},
	reconnecting: {
		kind: kindLoad, minRate: 30, minMeasurements: 5, did: "opened at least %d connections",
		next: "let the program or its proxy reuse connections",
	},
}

func (c *caller) countHabit(h habit, count int64, request wiring.Actor) {
	c.habits[h].Add(count)
	if c.examples[h].Load() == nil {
		c.examples[h].Store(new("one request concerned " + describeKeys(request)))
	}
}

// take empties p, and returns its text or "".
func take(p *atomic.Pointer[string]) string {
	if text := p.Swap(nil); text != nil {
		return *text
	}
	return ""
}

// judgeHabits empties the counters of a caller whose request rate has just been measured.
func (l *Limits) judgeHabits(c *caller, passed time.Duration) {
	for h := range c.habits {
		rule, count := &habitRules[h], c.habits[h].Swap(0)
		example := take(&c.examples[h])
		if float64(count)/passed.Seconds() < max(rule.minRate, rule.minShare*c.measured.RequestRate) {
			continue
		}
		l.episodes.add(rule.kind, c.name, rule.did, count, func(e *episode) bool {
			if e.gap > passed*3/2 && !e.matters { // separate bursts are no habit
				e.first, e.count, e.sum = e.last, 1, count
			}
			span := e.last.Sub(e.first) + passed
			e.Problem = fmt.Sprintf("%s has "+rule.did+" in %v", c.recentSender().describe(), e.sum, span.Round(time.Second))
			e.Next, e.keep = rule.next, rule.keep
			e.Detail = example
			return e.count >= rule.minMeasurements && e.sum >= rule.minTotal
		})
	}
}

// recentSender returns the caller with the address of its newest connection.
func (c *caller) recentSender() sender {
	s := sender{caller: c}
	for i := range c.origins {
		if from := c.origins[i].Load(); from != nil && from.Conn >= s.from.Conn {
			s.from = *from
		}
	}
	return s
}
