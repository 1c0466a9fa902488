// Package retry is the policy of all long-running clients of a store: which errors are temporary,
// and how long a client pauses before its next attempt.
//
// The package does not decide whether a request is safe to repeat. After an error that matches
// [kv.ErrUnavailable], a write may have been applied.
package retry

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/sys/backoff"
	"github.com/concord-kv/concord/kv"
)

// passingLimits contains the errors of limits that clear by themselves, when other requests finish
// or time passes.
var passingLimits = []error{
	kv.ErrOverloaded, kv.ErrRateLimited, kv.ErrTooManyLogins, kv.ErrTooManyClients, kv.ErrTooManyUploads,
	kv.ErrTooManyStreams, kv.ErrTooManyWatches, // a member also counts those of a broken connection, until it notices the failure
}

// Temporary reports whether the same request can succeed later, without an action of an operator.
// The caller must also check its context: a deadline that has passed counts as temporary.
func Temporary(err error) bool {
	if errors.Is(err, kv.ErrClosed) {
		return false // a closed member or client never opens again
	}
	switch kv.CodeOf(err) {
	case kv.Unavailable:
		return true
	case kv.ResourceExhausted:
		// Retry only if the exceeded limit is temporary. Errors such as a full store or an
		// oversized result need a person to act, and retries would hide them.
		return slices.ContainsFunc(passingLimits, func(limit error) bool { return errors.Is(err, limit) })
	case kv.Canceled:
		// Retry if a member has canceled the request because it is shutting down: another member
		// can serve it. Do not retry if this process has canceled the context.
		return !errors.Is(err, context.Canceled)
	}
	return false
}

// TemporaryOrFull is like [Temporary], but also returns true if the store is full or a token has
// too many leases. These errors can last until an operator or a compaction frees space. Use
// TemporaryOrFull in retry loops that report each error.
func TemporaryOrFull(err error) bool {
	return Temporary(err) || errors.Is(err, kv.ErrNoSpace) || errors.Is(err, kv.ErrTooManyLeases)
}

// Sleep waits for d. It returns false if ctx ends earlier.
func Sleep(ctx context.Context, d time.Duration) bool { return SleepWhileOpen(ctx, nil, d) }

// Jitter shortens the interval of periodic work by up to 5 %, so that clients that have started
// together drift apart. It never lengthens the interval, on which a TTL can depend.
func Jitter(interval time.Duration) time.Duration { return interval - rand.N(interval/20+1) }

// Closed returns a channel that is closed when a member or a client has ended for good. It returns
// nil for a store that does not report its end.
func Closed(store any) <-chan struct{} {
	s, ok := store.(interface{ Done() <-chan struct{} })
	if !ok {
		return nil
	}
	return s.Done()
}

// SleepWhileOpen is like [Sleep], but returns true as soon as the store is closed. The caller's
// next request then fails with [kv.ErrClosed].
func SleepWhileOpen(ctx context.Context, store any, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-Closed(store):
		return ctx.Err() == nil
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// Backoff is a pause that doubles after each failure. The zero value is ready for use.
type Backoff struct {
	// First is the maximum length of the first pause; 0 means 50ms.
	First time.Duration
	// Max is the limit of all pauses; 0 means 2s.
	Max time.Duration
	// Store ends a pause when it is closed; see [SleepWhileOpen]. It can be nil.
	Store any

	limit time.Duration // of the previous pause
}

// Wait pauses before the next attempt, with exponential backoff. It returns false if ctx ends
// first.
func (b *Backoff) Wait(ctx context.Context) bool { return SleepWhileOpen(ctx, b.Store, b.Next()) }

// Next returns the next pause, for a caller that has its own timer.
func (b *Backoff) Next() time.Duration {
	b.limit = backoff.Next(b.limit, cmp.Or(b.First, 50*time.Millisecond), cmp.Or(b.Max, 2*time.Second))
	// Add jitter, so that clients that failed together do not retry together.
	return b.limit/2 + rand.N(b.limit/2+1)
}

// Reset makes the next pause the shortest one. Call it after a success.
func (b *Backoff) Reset() { b.limit = 0 }

// Do calls f until it succeeds or returns an error that is not temporary. If ctx ends first, Do
// returns the cause of ctx.
func Do(ctx context.Context, pause Backoff, f func() error) error {
	for {
		err := f()
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case !Temporary(err):
			return err
		case !pause.Wait(ctx):
			return context.Cause(ctx)
		}
	}
}

// WithGrace returns a context that outlives ctx by the duration grace.
func WithGrace(ctx context.Context, grace time.Duration) (context.Context, context.CancelFunc) {
	later, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		Sleep(later, grace)
		cancel(context.Cause(ctx))
	})
	return later, func() {
		stop()
		cancel(nil)
	}
}
