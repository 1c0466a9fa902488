package journaling

import (
	"testing"
)

func TestJournalBudget(t *testing.T) {
	const mib = 1 << 20
	for name, c := range map[string]struct {
		disk journalDisk
		want int64
	}{
		"large disk":             {journalDisk{size: 8000 * mib, free: 1000 * mib, journal: 50 * mib, snapshot: 100 * mib}, 822 * mib},
		"no space for snapshots": {journalDisk{size: 200 * mib, free: 20 * mib, journal: 572, snapshot: 100 * mib}, mib},
		"no space for the log":   {journalDisk{size: 200 * mib, journal: 20 * mib, logFull: true}, mib},
		"quota":                  {journalDisk{size: 8000 * mib, free: 1000 * mib, journal: 50 * mib, logFull: true}, 18 * mib},
	} {
		if got := c.disk.space().Budget; got != c.want {
			t.Errorf("%s: the budget is %d, want %d", name, got, c.want)
		}
	}
}
