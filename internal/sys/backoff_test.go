package sys_test

import (
	"math"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/sys/backoff"
)

func TestPausesDoubleUpToTheLimit(t *testing.T) {
	var pause time.Duration
	for n, want := range []time.Duration{3, 6, 12, 24, 25, 25} {
		pause = backoff.Next(pause, 3, 25)
		if direct := backoff.Doubled(3, int64(n), 25); pause != want || direct != want {
			t.Errorf("pause %d: Next returns %v and Doubled %v, want %v", n, pause, direct, want)
		}
	}
}

func TestLimitHoldsForLargeArguments(t *testing.T) {
	const limit = math.MaxInt64 - 1
	for i, got := range []time.Duration{backoff.Next(limit, 1, limit), backoff.Next(0, limit+1, limit), backoff.Doubled(time.Hour, 40, limit), backoff.Doubled(1, 1e9, limit)} {
		if got != limit {
			t.Errorf("case %d: got %v, want the limit", i, got)
		}
	}
}
