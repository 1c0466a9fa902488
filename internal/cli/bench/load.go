// Package bench puts a load on a store and measures its throughput and latency. The command
// 'concord bench' and the programs in test/bench use it.
package bench

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Call makes one request and checks its response. client is a number below [Load.Clients]; two
// calls with the same number never run at the same time. n numbers the calls of a run, from 0.
type Call func(ctx context.Context, client int, n int64) error

// Load describes how often a [Call] is made.
type Load struct {
	// Clients is the maximum number of concurrent calls.
	Clients int
	// Rate is the number of calls per second of all clients together. If it is 0, each client makes
	// its next call at once. Otherwise the latency of a call is measured from its scheduled time,
	// so it includes the wait for a free client.
	Rate     float64
	Duration time.Duration
}

// Result is the result of one or more runs.
type Result struct {
	Latency Histogram
	Elapsed time.Duration
	// Missed is the number of scheduled calls that had not started by the end of the benchmark,
	// because all clients were busy.
	Missed int64
}

// Add adds the result of another run.
func (r *Result) Add(other *Result) {
	r.Latency.Add(&other.Latency)
	r.Elapsed += other.Elapsed
	r.Missed += other.Missed
}

// Rate returns the number of calls per second.
func (r *Result) Rate() float64 { return float64(r.Latency.Count()) / r.Elapsed.Seconds() }

// Run makes calls until the duration has passed, a call fails or ctx ends. It lets the calls in
// progress complete, so that none takes effect after Run has returned.
func (l Load) Run(ctx context.Context, call Call) (*Result, error) {
	running, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	r, start, calls := new(Result), time.Now(), context.WithoutCancel(ctx)
	measure := func(client int, n int64, due time.Time) {
		if err := call(calls, client, n); err != nil {
			stop(err)
		}
		r.Latency.Record(time.Since(due))
	}
	if l.Rate > 0 {
		r.Missed = l.atRate(running, start, measure)
		r.Elapsed = max(l.Duration, time.Since(start))
		return r, context.Cause(running)
	}
	var next atomic.Int64
	var clients sync.WaitGroup
	for client := range l.Clients {
		clients.Go(func() {
			for now := time.Now(); running.Err() == nil; now = time.Now() {
				if now.Sub(start) >= l.Duration && next.Load() > 0 {
					return
				}
				measure(client, next.Add(1)-1, now)
			}
		})
	}
	clients.Wait()
	r.Elapsed = time.Since(start)
	return r, context.Cause(running)
}

// atRate starts l.Rate calls per second, for l.Duration. It returns how many calls it could not
// start in that time because all clients were busy.
func (l Load) atRate(ctx context.Context, start time.Time, measure func(client int, n int64, due time.Time)) (missed int64) {
	due := func(n int64) time.Time { return start.Add(time.Duration(float64(n) / l.Rate * float64(time.Second))) }
	total := max(1, int64(l.Rate*l.Duration.Seconds()))
	var clients sync.WaitGroup
	defer clients.Wait()
	next, started := make(chan int64), 0
	defer close(next)
	pause, end := time.NewTimer(0), time.After(l.Duration)
	for n := int64(0); n < total && ctx.Err() == nil; n++ {
		if wait := time.Until(due(n)); wait > 0 {
			pause.Reset(wait)
			select {
			case <-pause.C:
			case <-ctx.Done():
				return 0
			}
		}
		select {
		case next <- n:
			continue
		default:
		}
		if client := started; client < l.Clients {
			started++
			clients.Go(func() {
				for n, ok := n, true; ok; n, ok = <-next {
					measure(client, n, due(n))
				}
			})
			continue
		}
		select {
		case next <- n:
		case <-end:
			return total - n
		case <-ctx.Done():
		}
	}
	return 0
}

// ForEach calls do for the numbers from 0 to n-1, in up to workers goroutines. It starts no further
// call after an error or the end of ctx, and returns the first cause.
func ForEach(ctx context.Context, n, workers int, do func(i int) error) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var next atomic.Int64
	var all sync.WaitGroup
	for range min(n, workers) {
		all.Go(func() {
			for i := int(next.Add(1) - 1); i < n && ctx.Err() == nil; i = int(next.Add(1) - 1) {
				if err := do(i); err != nil {
					stop(err)
				}
			}
		})
	}
	all.Wait()
	return context.Cause(ctx)
}

// Spread summarizes the values that repeated runs of a benchmark have measured.
type Spread struct {
	Median float64 `json:"median"`
	Min    float64 `json:"min"`
	Max    float64 `json:"max"`
}

// SpreadOf summarizes at least one value.
func SpreadOf(values []float64) Spread {
	sorted, n := slices.Sorted(slices.Values(values)), len(values)
	return Spread{Median: (sorted[(n-1)/2] + sorted[n/2]) / 2, Min: sorted[0], Max: sorted[n-1]}
}
