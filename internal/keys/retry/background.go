package retry

import (
	"errors"
	"log/slog"
	"time"

	"github.com/concord-kv/concord/kv"
)

// The pauses of a loop without a caller after an error that only an operator can clear, such as a
// missing permission.
const (
	FirstOperatorPause = time.Second
	MaxOperatorPause   = 10 * time.Second
)

// ForOperator returns the pauses of a loop without a caller after an error that only an operator
// can clear. store can be nil; see [Backoff.Store].
func ForOperator(store any) Backoff {
	return Backoff{First: FirstOperatorPause, Max: MaxOperatorPause, Store: store}
}

// StoreEnded reports whether the store that has returned err has ended for good. The error decides
// only for a store that does not report its end, because a client also returns [kv.ErrClosed] if
// the member that it has reached is stopping.
func StoreEnded(store any, err error) bool {
	closed := Closed(store)
	if closed == nil {
		return errors.Is(err, kv.ErrClosed)
	}
	select {
	case <-closed:
		return true
	default:
		return false
	}
}

// reminderInterval is the time between two log lines about one lasting failure.
const reminderInterval = 10 * time.Minute

// FailureLog logs the consecutive failed attempts of a loop: the first one, a reminder every ten
// minutes, and the next success. It is not safe for concurrent use.
type FailureLog struct {
	// Log receives the lines; nil means [slog.Default].
	Log *slog.Logger
	// Failing is the message of the first failure and of the reminders, and Recovered that of the
	// success.
	Failing, Recovered string
	// Attrs are the attributes of each line.
	Attrs []any

	attempts        int // that have failed since the last success
	began, reminded time.Time
}

// IsFailing reports whether the last attempt has failed.
func (f *FailureLog) IsFailing() bool { return f.attempts > 0 }

// Record records the result of an attempt.
func (f *FailureLog) Record(err error) {
	now := time.Now()
	if err == nil {
		if f.IsFailing() {
			f.logger().Info(f.Recovered, "failed_attempts", f.attempts, "duration", f.duration(now))
		}
		f.attempts = 0
		return
	}
	f.attempts++
	switch {
	case f.attempts == 1:
		f.began, f.reminded = now, now
		f.logger().Warn(f.Failing, "error", err)
	case now.Sub(f.reminded) >= reminderInterval:
		f.reminded = now
		f.logger().Warn(f.Failing, "error", err, "failed_attempts", f.attempts, "duration", f.duration(now))
	}
}

func (f *FailureLog) duration(now time.Time) time.Duration {
	return now.Sub(f.began).Round(time.Second)
}

func (f *FailureLog) logger() *slog.Logger {
	if f.Log == nil {
		return slog.Default().With(f.Attrs...)
	}
	return f.Log.With(f.Attrs...)
}
