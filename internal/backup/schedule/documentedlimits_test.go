package schedule

import (
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/backup/series"
)

// While no upload succeeds, the times of the last four hours keep their precision.
func TestNumbersOfRestorePrecision(t *testing.T) {
	var l markList
	var longest time.Duration
	for second := range int64(15 * 3600) {
		last := l.add(series.Mark{Index: uint64(second + 1), Time: time.Unix(second, 0)})
		if second%600 != 0 {
			continue
		}
		marks := l.between(0, last)
		for i := 1; i < len(marks); i++ {
			gap, delay := marks[i].Time.Sub(marks[i-1].Time), last.Time.Sub(marks[i].Time)
			if gap > time.Second && delay <= 4*time.Hour {
				t.Fatalf("precision of %v after a delay of %v, want 1s", gap, delay)
			}
			longest = max(longest, gap)
		}
	}
	if longest != time.Minute {
		t.Errorf("the lowest precision is %v, want 1m", longest)
	}
}
