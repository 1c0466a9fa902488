// Package clockdiff compares the clock of a client with that of the member that answers its HTTP
// request.
package clockdiff

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/kv"
)

// Tolerance is the largest difference that commands ignore.
const Tolerance = time.Minute

// Difference receives the result of a comparison. It is safe for concurrent use.
type Difference struct{ ahead atomic.Int64 }

type contextKey struct{}

// Measure returns a context whose HTTP requests update the returned Difference.
func Measure(ctx context.Context) (context.Context, *Difference) {
	d := new(Difference)
	return context.WithValue(ctx, contextKey{}, d), d
}

// Record compares the header Date of a response that has just arrived with the local clock. It does
// nothing unless ctx comes from [Measure].
func Record(ctx context.Context, sent time.Time, response http.Header) {
	d, ok := ctx.Value(contextKey{}).(*Difference)
	if !ok {
		return
	}
	theirs, err := http.ParseTime(response.Get("Date"))
	if err != nil {
		return
	}
	// With equal clocks, the date lies between the request and the response.
	ahead := max(0, time.Until(theirs)) + min(0, theirs.Sub(sent))
	d.ahead.Store(int64(ahead))
}

// Ahead returns how far the member's clock is ahead of the local one. It is 0 if that is unknown.
func (d *Difference) Ahead() time.Duration { return time.Duration(d.ahead.Load()) }

// IsLarge reports whether the clocks differ by more than [Tolerance].
func (d *Difference) IsLarge() bool { return d.Ahead().Abs() > Tolerance }

// String describes the difference in a sentence.
func (d *Difference) String() string {
	direction := "ahead of"
	if d.Ahead() < 0 {
		direction = "behind"
	}
	amount := kv.FormatDuration(d.Ahead().Abs().Round(time.Second))
	return "the clock of the answering member is " + amount + " " + direction + " that of this client"
}
