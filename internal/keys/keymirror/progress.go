package keymirror

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/kv"
)

// Progress lets one goroutine find out how far the copy of another goroutine has come, without a
// read of its keys.
type Progress struct {
	requests chan struct{}
	reached  chan kv.Revision // contains only the newest revision
	// interrupted is the time since which the watch has had no stream, or nil.
	interrupted atomic.Pointer[time.Time]
}

// NewProgress returns a Progress for one follower; see [Request.Progress].
func NewProgress() *Progress {
	return &Progress{requests: make(chan struct{}, 1), reached: make(chan kv.Revision, 1)}
}

// progressPause is the first pause between two requests for a progress notification. One request is
// not enough if the member of the watch lags.
const progressPause = 50 * time.Millisecond

// Await reports whether the copy reaches a revision before ctx ends. Earlier reports of the
// follower do not count, because they can come from a cluster that has been replaced since.
func (p *Progress) Await(ctx context.Context, rev kv.Revision) bool {
	p.forget()
	p.request()
	pause := progressPause
	again := time.NewTimer(pause)
	for {
		select {
		case reached := <-p.reached:
			if reached >= rev {
				return true
			}
		case <-again.C:
			p.request()
			pause *= 2
			again.Reset(pause)
		case <-ctx.Done():
			return false
		}
	}
}

// Interruption returns how long the copy has received no changes because its watch has no stream.
func (p *Progress) Interruption() time.Duration {
	if since := p.interrupted.Load(); since != nil {
		return time.Since(*since)
	}
	return 0
}

// observeStream is the function for [retry.OnStream]. p can be nil.
func (p *Progress) observeStream(hasStream bool) {
	switch {
	case p == nil:
	case hasStream:
		p.interrupted.Store(nil)
	default:
		p.interrupted.CompareAndSwap(nil, new(time.Now()))
	}
}

func (p *Progress) request() {
	select {
	case p.requests <- struct{}{}:
	default:
	}
}

func (p *Progress) forget() {
	select {
	case <-p.reached:
	default:
	}
}

// report records the revision of the copy. Only the follower calls it. p can be nil.
func (p *Progress) report(rev kv.Revision) {
	if p != nil {
		p.interrupted.Store(nil) // repeated listings can replace a watch
		p.forget()
		p.reached <- rev
	}
}
