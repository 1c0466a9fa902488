package limits

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/api/gate"
)

func TestAbandonedRequestsAreAFindingIfFrequent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(Options{})
		s := l.recognize(gate.Client{})
		for _, phase := range []struct {
			name        string
			oneOf       int64
			pause       time.Duration
			count, want int
		}{
			{name: "a burst", oneOf: 1, pause: time.Millisecond, count: 500},
			{name: "a busy program", oneOf: 1000, pause: time.Second, count: 100},
			{name: "a short timeout", oneOf: 3, pause: time.Second, count: 5, want: 1},
			{name: "after the repair", oneOf: 1000, pause: time.Second, count: 2},
		} {
			for range phase.count {
				s.requests.Add(phase.oneOf)
				l.countAbandoned(s, 30*time.Millisecond)
				time.Sleep(phase.pause)
			}
			found := l.Findings()
			if len(found) != phase.want {
				t.Fatalf("%s: got %v, want %d findings", phase.name, found, phase.want)
			}
			if len(found) > 0 && !strings.Contains(found[0].Problem, "after 30ms") {
				t.Errorf("%s: got %v", phase.name, found)
			}
		}
	})
}
