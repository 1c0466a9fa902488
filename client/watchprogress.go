package client

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/concord-kv/concord/internal/keys/retry"
)

const (
	// resumeInterval is how long a watch can be quiet before it requests a progress notification
	// for itself. Without one, it would resume at its last event, which may be compacted by then.
	resumeInterval = 30 * time.Second
	// progressRetryInterval is the time until an unanswered request is repeated.
	progressRetryInterval = 250 * time.Millisecond
)

// yieldsProgress reports whether the caller has asked for progress notifications.
func (f *watch) yieldsProgress() bool { return f.req.Progress > 0 || f.req.ProgressRequests != nil }

// startProgress requests progress notifications in the background, for the caller (see
// [kv.WatchRequest.Progress]) and for the position at which the watch resumes.
func (f *watch) startProgress(ctx context.Context) {
	f.yielded = make(chan struct{}, 1)
	var ownInterval time.Duration
	callerAsksOften := f.req.Progress > 0 && f.req.Progress <= resumeInterval
	// A [retry.ResumeCheck] covers only the last yielded revision. A watch that resumed at a later
	// one could skip a change of a restored cluster.
	if retry.ResumesUnchecked(ctx) && !callerAsksOften {
		ownInterval = resumeInterval + rand.N(resumeInterval/10) // a change reaches all its watches at once
	}
	if ownInterval > 0 || f.yieldsProgress() {
		f.running.Go(func() { f.runProgress(ctx, ownInterval) })
	}
}

func (f *watch) runProgress(ctx context.Context, ownInterval time.Duration) {
	forCaller, own := newPeriod(f.req.Progress), newPeriod(ownInterval)
	var again <-chan time.Time // only while a request of the caller is unanswered
	requests := f.req.ProgressRequests
	for {
		select {
		case <-ctx.Done():
			return
		case <-again:
			again = nil
			f.repeatProgressRequest()
		case <-f.yielded:
			forCaller.restart()
			own.restart()
		case <-forCaller.ticks:
			f.requestProgress()
		case <-own.ticks:
			f.requestOwnProgress()
		case _, open := <-requests:
			if open {
				f.requestProgress()
			} else {
				requests = nil
			}
		}
		if again == nil && f.isProgressPending() {
			again = time.After(progressRetryInterval)
		}
	}
}

// period is a ticker. The zero value never ticks.
type period struct {
	ticks    <-chan time.Time
	ticker   *time.Ticker
	interval time.Duration
}

func newPeriod(interval time.Duration) period {
	if interval <= 0 {
		return period{}
	}
	ticker := time.NewTicker(interval)
	return period{ticks: ticker.C, ticker: ticker, interval: interval}
}

func (p period) restart() {
	if p.ticker != nil {
		p.ticker.Reset(p.interval)
	}
}

// mayIgnoreRequests reports whether the server can be etcd, which ignores progress requests while a
// watch has unsent events.
func (f *watch) mayIgnoreRequests() bool { return serverKind(f.client.server.Load()) != concordServer }

func (f *watch) isProgressPending() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.progressPending
}

// repeatProgressRequest sends the caller's unanswered progress request again, if necessary.
func (f *watch) repeatProgressRequest() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.progressPending && f.mayIgnoreRequests() {
		f.sendProgressRequest()
	}
}

// requestProgress requests a progress notification for the caller. While the watch waits for one of
// its own, the request is delayed, because the two responses would look the same.
func (f *watch) requestProgress() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.progressPending = true
	if !f.ownProgressPending {
		f.sendProgressRequest()
	}
}

// requestOwnProgress requests a progress notification that the watch does not yield.
func (f *watch) requestOwnProgress() {
	f.mu.Lock()
	defer f.mu.Unlock()
	willBeAnswered := f.ownProgressPending && !f.mayIgnoreRequests()
	if f.progressPending || willBeAnswered {
		return
	}
	f.ownProgressPending = true
	f.sendProgressRequest()
}

// progressAnswered records the response to a progress request, and reports whether it is for the
// caller.
func (f *watch) progressAnswered() (forCaller bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.ownProgressPending {
		f.progressPending = false
		return f.yieldsProgress()
	}
	f.ownProgressPending = false
	if f.progressPending {
		f.sendProgressRequest()
	}
	return false
}

// sendProgressRequest does nothing while no gRPC stream is open; the next stream starts with the
// pending request. The caller holds mu.
func (f *watch) sendProgressRequest() {
	if f.stream != nil {
		_ = f.stream.Send(progressRequest()) // after an error, Recv returns the reason
	}
}
