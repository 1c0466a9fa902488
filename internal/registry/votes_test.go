package registry

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/layout/servicekey"
	"github.com/concord-kv/concord/internal/registry/target"
	"github.com/concord-kv/concord/service"
)

// letters contains one letter for each state. A dot means that the member has no vote.
var letters = map[rune]service.State{'u': service.Up, 'd': service.Down, '?': service.Unknown, '.': ""}

func TestThresholds(t *testing.T) {
	for results, want := range map[string]string{ // + is a successful test
		"++--+---":    ".uuuuuud",
		"---+-+-+-++": "..d???????u",
		"---+---":     "..d???d",
		"+-+-+-":      "......",
	} {
		counter := thresholds{check: service.Check{UpAfter: 2, DownAfter: 3}}
		for i, result := range results {
			counter.record(map[rune]error{'-': errors.New("failed")}[result])
			if got := counter.vote().State; got != letters[rune(want[i])] {
				t.Errorf("after %s: got the vote %q, want %q", results[:i+1], got, letters[rune(want[i])])
			}
		}
	}
}

func TestQuickFirstTestsDoNotAdvanceRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		check := service.Check{Interval: 30 * time.Second, UpAfter: 1, DownAfter: 4, RemoveAfter: 30 * time.Second}
		counter, started := thresholds{check: check, isNew: true}, time.Now()
		for counter.record(errors.New("refused")); !counter.vote().Remove; counter.record(errors.New("refused")) {
			time.Sleep(startInterval)
		}
		if got, want := time.Since(started), 2*time.Minute; got != want {
			t.Errorf("the instance is removed after %v, want %v", got, want)
		}
	})
}

func TestDecide(t *testing.T) {
	for _, c := range []string{ // the current state, the votes, and the next state
		"? uu. u", "? u.. ?", "? ud. ?", "? udd d", "u udu u", "u d.. u", "u ... u", "u ??? u", "d ... d", "d ?dd d", "d ?ud ?",
		"u ud u", "u dd d", "? u u", "u d d",
	} {
		fields := strings.Fields(c)
		var votes []vote
		for _, letter := range strings.ReplaceAll(fields[1], ".", "") {
			votes = append(votes, vote{State: letters[letter]})
		}
		next, _ := decide(servicekey.HealthValue{State: string(letters[rune(c[0])])}, votes, len(fields[1]))
		if want := letters[rune(fields[2][0])]; next.State != string(want) {
			t.Errorf("%s: got %s, want %s", c, next.State, want)
		}
	}
}

// TestAssigned checks that the members share the checks, and that only the checks of a failed
// member move.
func TestAssigned(t *testing.T) {
	m := &mirror{checkers: map[string]target.Host{"a": {}, "b": {}, "c": {}, "d": {}, "e": {}}}
	before, counts := map[servicekey.Ref][]string{}, map[string]int{}
	for i := range 1000 {
		ref := servicekey.Ref{Service: "web", ID: fmt.Sprint(i)}
		before[ref] = m.assigned(ref)
		for _, id := range before[ref] {
			counts[id]++
		}
	}
	for id := range m.checkers {
		if counts[id] < 500 || counts[id] > 700 {
			t.Errorf("member %s has %d checks, want about 600", id, counts[id])
		}
	}
	delete(m.checkers, "c")
	for ref, old := range before {
		if now := m.assigned(ref); len(now) != checkersPerCheck || slices.ContainsFunc(old, func(id string) bool { return id != "c" && !slices.Contains(now, id) }) {
			t.Fatalf("%s moved from %v to %v, want only a replacement of c", ref, old, now)
		}
	}
}

func TestReasonIsStable(t *testing.T) {
	counter := thresholds{check: service.Check{UpAfter: 1, DownAfter: 1}}
	for _, step := range [][2]string{
		{"a", "a"}, {"b", "a"}, {"c", "a"}, {"c", "c"},
		{"read tcp 10.0.0.1:5001->10.0.0.2:80: reset", "c"}, {"read tcp 10.0.0.1:5002->10.0.0.2:80: reset", "read tcp 10.0.0.2:80: reset"},
	} {
		counter.record(errors.New(step[0]))
		if got := counter.vote().Reason; got != step[1] {
			t.Errorf("after %q: got the reason %q, want %q", step[0], got, step[1])
		}
	}
	current := servicekey.HealthValue{State: string(service.Down), Reason: "b"}
	if next, _ := decide(current, []vote{{State: service.Down, Reason: "a"}, {State: service.Down, Reason: "b"}}, 3); next != current {
		t.Errorf("got %v although a member still reports %v", next, current)
	}
}
