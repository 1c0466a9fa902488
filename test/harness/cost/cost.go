// Package cost fails a test whose input takes too much CPU time or allocates too much memory.
package cost

import (
	"flag"
	"runtime/metrics"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/sys/cputime"
)

// Limit is the most that a piece of work may cost.
type Limit struct {
	// Time is the CPU time of the test's goroutine, so it does not depend on the machine's load.
	Time time.Duration
	// Bytes is the sum of all allocations of the process, so no other test may run in parallel.
	Bytes int64
}

// Linear returns a limit for work that must be proportional to the size of its input.
func Linear(inputBytes int) Limit {
	return Limit{
		Time:  500*time.Millisecond + time.Duration(inputBytes)*2*time.Microsecond,
		Bytes: 4<<20 + int64(inputBytes)*500,
	}
}

// Start begins a measurement. The same goroutine must call check after the work:
//
//	defer cost.Linear(len(input)).Start(t)()
func (l Limit) Start(t testing.TB) (check func()) {
	if flag.Lookup("test.fuzzworker").Value.String() == "true" {
		l.Time *= 3 // for the counters of coverage
	}
	before, clock := allocated(), cputime.Start()
	return func() {
		t.Helper()
		used, bytes := clock.Lap(), allocated()-before
		clock.Stop()
		if used > l.Time*slowdown {
			t.Errorf("the input has taken %v of CPU time, want at most %v", used, l.Time)
		}
		if bytes > l.Bytes*slowdown {
			t.Errorf("the input has allocated %d bytes, want at most %d", bytes, l.Bytes)
		}
	}
}

func allocated() int64 {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	return int64(sample[0].Value.Uint64())
}
