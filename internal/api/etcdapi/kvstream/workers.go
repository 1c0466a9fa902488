package kvstream

import (
	"sync/atomic"
	"time"
)

// idleTime is the longest time for which a goroutine waits for another call.
const idleTime = 100 * time.Millisecond

// workers runs the combined calls of all streams. A new goroutine must grow its stack for a call, so a goroutine
// that has finished one call takes the next.
type workers struct {
	start func(func())
	// next passes a call to an idle goroutine. nil ends the goroutine.
	next chan func()
	idle atomic.Int64
	// expiring is true while a timer will call expire.
	expiring atomic.Bool
}

// run starts f at once.
func (w *workers) run(f func()) {
	select {
	case w.next <- f:
	default:
		w.start(func() { w.work(f) })
	}
}

func (w *workers) work(f func()) {
	for f != nil {
		f()
		w.idle.Add(1)
		w.expireLater()
		f = <-w.next
		w.idle.Add(-1)
	}
}

func (w *workers) expireLater() {
	if !w.expiring.Load() && !w.expiring.Swap(true) {
		time.AfterFunc(idleTime, w.expire)
	}
}

func (w *workers) expire() {
	for waiting := true; waiting; {
		select {
		case w.next <- nil:
		default:
			waiting = false
		}
	}
	w.expiring.Store(false)
	if w.idle.Load() > 0 { // a goroutine was about to wait
		w.expireLater()
	}
}
