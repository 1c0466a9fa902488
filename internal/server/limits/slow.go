package limits

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// The server checks for blocked writes to clients at an interval of Config.SlowReader /
// slowReaderChecks.
const slowReaderChecks = 4

// slowReaders aborts writes that block for too long because the client does not read. It measures
// time with a coarse counter instead of the system clock. Timing a write thus costs only two atomic
// stores.
type slowReaders struct {
	interval time.Duration
	// tick is a counter that serves as a cheap clock for timing blocked writes. It increases once
	// per slowReaders.interval.
	tick atomic.Uint64

	mu     sync.Mutex
	writes map[*pendingWrite]struct{}
}

// pendingWrite tracks a write that blocks while the client does not read the responses.
type pendingWrite struct {
	since atomic.Uint64 // tick+1 at the start of the blocked write; 0 while nothing is written
	abort func()        // ends the stream or connection; called once
}

func newSlowReaders(most time.Duration) *slowReaders {
	return &slowReaders{interval: max(most/slowReaderChecks, time.Millisecond), writes: map[*pendingWrite]struct{}{}}
}

func (p *slowReaders) begin(w *pendingWrite) { w.since.Store(p.tick.Load() + 1) }
func (w *pendingWrite) end()                 { w.since.Store(0) }

// add monitors w for blocked writes until forget is called.
func (p *slowReaders) add(w *pendingWrite) (forget func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.writes[w] = struct{}{}
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.writes, w)
	}
}

// run aborts blocked writes periodically until ctx ends.
func (p *slowReaders) run(ctx context.Context) {
	tick := time.NewTicker(p.interval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			p.check()
		}
	}
}

// check aborts each write that has been blocked for slowReaderChecks check intervals.
func (p *slowReaders) check() {
	now := p.tick.Add(1)
	var late []*pendingWrite
	p.mu.Lock()
	for w := range p.writes {
		if since := w.since.Load(); since != 0 && now >= since+slowReaderChecks {
			late = append(late, w)
			delete(p.writes, w)
		}
	}
	p.mu.Unlock()
	for _, w := range late {
		w.abort()
	}
}
