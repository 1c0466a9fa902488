package attempts

import (
	"sync/atomic"
	"time"
)

// reminderInterval is the time after which a lasting failure is logged again.
const reminderInterval = 10 * time.Minute

// Reminder limits the log output of a lasting failure to its start, and to one line per ten
// minutes. The zero value is ready for use, also by several goroutines.
type Reminder struct{ loggedAt atomic.Pointer[time.Time] }

// IsDue reports whether the caller must log the failure that has just occurred.
func (r *Reminder) IsDue() bool {
	last := r.loggedAt.Load()
	if last != nil && time.Since(*last) < reminderInterval {
		return false
	}
	return r.loggedAt.CompareAndSwap(last, new(time.Now()))
}

// End records a success, and reports whether it ends a failure.
func (r *Reminder) End() bool { return r.loggedAt.Swap(nil) != nil }
