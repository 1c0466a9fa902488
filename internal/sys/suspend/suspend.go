// Package suspend measures the time for which the machine was suspended. Go's monotonic clock and
// its timers stop during this time.
package suspend

import (
	"sync/atomic"
	"time"
)

// highest is the highest result of measure.
var highest atomic.Int64

// Total returns the time for which the machine was suspended since its start. It never decreases.
// It is always 0 on systems other than Linux and macOS.
func Total() time.Duration {
	measured := int64(measure().Truncate(time.Millisecond))
	for {
		known := highest.Load()
		if measured <= known || highest.CompareAndSwap(known, measured) {
			return time.Duration(max(known, measured))
		}
	}
}
