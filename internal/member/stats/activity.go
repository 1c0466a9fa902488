package stats

import (
	"sync"
	"sync/atomic"
)

// Activity lets periodic tasks sleep until the member applies more log entries. An idle member
// therefore needs little CPU time. The zero value is ready to use.
type Activity struct {
	awaited atomic.Bool // next is not nil
	mu      sync.Mutex
	next    chan struct{}
}

// Next returns a channel that is closed when the next log entries have been applied.
func (a *Activity) Next() <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.next == nil {
		a.next = make(chan struct{})
		a.awaited.Store(true)
	}
	return a.next
}

func (a *Activity) signal() {
	if !a.awaited.Load() {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.awaited.Store(false)
	close(a.next)
	a.next = nil
}
