package client

import (
	"context"
	"time"
)

// startProgress requests progress notifications in the background; see [kv.WatchRequest.Progress].
func (f *watch) startProgress(ctx context.Context) {
	f.yielded = make(chan struct{}, 1)
	if f.req.Progress <= 0 && f.req.ProgressRequests == nil {
		return
	}
	f.running.Go(func() {
		var silence <-chan time.Time
		var timer *time.Timer
		if f.req.Progress > 0 {
			timer = time.NewTimer(f.req.Progress)
			defer timer.Stop()
			silence = timer.C
		}
		requests := f.req.ProgressRequests
		// Repeat the progress request: etcd ignores it while the watch has unsent events.
		again := time.NewTicker(progressRetryInterval)
		defer again.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-again.C:
				f.repeatProgressRequest()
				continue
			case <-f.yielded:
			case <-silence:
				f.requestProgress()
			case _, ok := <-requests:
				if !ok {
					requests = nil // the channel is closed
					continue
				}
				f.requestProgress()
				continue
			}
			if timer != nil {
				timer.Reset(f.req.Progress)
			}
		}
	})
}

const progressRetryInterval = 250 * time.Millisecond

// repeatProgressRequest sends an unanswered progress request again. Only etcd needs this: it
// ignores progress requests while a watch has unsent events.
func (f *watch) repeatProgressRequest() {
	f.mu.Lock()
	pending := f.progressPending
	f.mu.Unlock()
	if pending && serverKind(f.client.server.Load()) != concordServer {
		f.requestProgress()
	}
}

// requestProgress sends a progress request. If no gRPC stream is open, the request is sent later on
// the next stream.
func (f *watch) requestProgress() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.progressPending = true
	if f.stream != nil {
		_ = f.stream.Send(progressRequest()) // after an error, Recv returns the reason
	}
}
