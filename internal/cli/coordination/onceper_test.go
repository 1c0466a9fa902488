package coordination

import (
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

// attempt has the times at which cron starts a command, and at which that command gets the lock.
type attempt struct{ requested, acquired time.Duration }

// simulate returns the times at which the program runs. The attempts are in the order of the lock.
func simulate(t *testing.T, period time.Duration, attempts []attempt) (runs []time.Duration) {
	synctest.Test(t, func(t *testing.T) {
		store, zero := kvtest.NewModel(kv.Limits{}), time.Now()
		for _, a := range attempts {
			pause := time.Until(zero.Add(a.acquired))
			time.Sleep(pause)
			store.Advance(pause)
			s := newOncePerSchedule("report", period)
			s.created = zero.Add(a.requested)
			last, due, err := s.isDue(t.Context(), store)
			if due {
				runs = append(runs, a.acquired)
				err = s.store(t.Context(), store, s.next(last))
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	})
	return runs
}

// countRuns returns how many of the starts, none of which waits, run the program.
func countRuns(t *testing.T, period time.Duration, starts []time.Duration) int {
	var attempts []attempt
	for _, start := range slices.Sorted(slices.Values(starts)) {
		attempts = append(attempts, attempt{requested: start, acquired: start})
	}
	return len(simulate(t, period, attempts))
}

func TestWaitingDoesNotMoveTheSchedule(t *testing.T) {
	for name, test := range map[string]struct {
		attempts []attempt
		want     []time.Duration
	}{
		"late run":                 {[]attempt{{0, 0}, {60, 80}, {61, 81}, {120, 120}}, []time.Duration{0, 80, 120}},
		"run at the period's end":  {[]attempt{{0, 0}, {60, 118}, {61, 119}, {120, 120}}, []time.Duration{0, 118, 120}},
		"lock after the period":    {[]attempt{{0, 0}, {60, 118}, {61, 125}, {120, 126}}, []time.Duration{0, 118, 126}},
		"no runs of missed starts": {[]attempt{{0, 0}, {60, 200}, {120, 201}, {180, 202}, {240, 240}}, []time.Duration{0, 200, 240}},
	} {
		for i := range test.attempts {
			test.attempts[i].requested *= time.Minute
			test.attempts[i].acquired *= time.Minute
		}
		for i := range test.want {
			test.want[i] *= time.Minute
		}
		if got := simulate(t, time.Hour, test.attempts); !slices.Equal(got, test.want) {
			t.Errorf("%s: got runs at %v, want %v", name, got, test.want)
		}
	}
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
	if got := countRuns(t, day, daily); got != days {
		t.Errorf("three daily starts: got %d runs in %d days, want one per day", got, days)
	}
	for start := time.Duration(0); start < days*day-3*time.Hour; start += 10 * time.Minute {
		frequent = append(frequent, start)
	}
	if got := countRuns(t, day, frequent); got != days {
		t.Errorf("a start every ten minutes: got %d runs in %d days, want one per day", got, days)
	}
}
