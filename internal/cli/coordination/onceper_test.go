package coordination

import (
	"math/rand/v2"
	"testing"
	"time"
)

// countRuns returns how many of the starts, which are times after an arbitrary moment, run the
// program.
func countRuns(period time.Duration, starts []time.Duration) (runs int) {
	s, last := newOncePerSchedule("report", period), lastRun{}
	for _, start := range starts {
		if now := time.Unix(1e9, 0).Add(start); !now.Before(s.earliest(last)) {
			last, runs = s.next(last, now), runs+1
		}
	}
	return runs
}

func TestOncePerPeriod(t *testing.T) {
	const day, days = 24 * time.Hour, 730
	random := rand.New(rand.NewPCG(1, 1))
	var daily, frequent []time.Duration
	for d := range time.Duration(days) {
		summerTime := d / 183 % 2 * time.Hour
		for range 3 { // machines whose clocks and delays differ
			daily = append(daily, d*day-summerTime+time.Duration(random.Int64N(int64(30*time.Second))))
		}
	}
	if got := countRuns(day, daily); got != days {
		t.Errorf("three daily starts: got %d runs in %d days, want one per day", got, days)
	}
	for start := time.Duration(0); start < days*day-3*time.Hour; start += 10 * time.Minute {
		frequent = append(frequent, start)
	}
	if got := countRuns(day, frequent); got != days {
		t.Errorf("a start every ten minutes: got %d runs in %d days, want one per day", got, days)
	}
}
