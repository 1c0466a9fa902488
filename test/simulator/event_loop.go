package simulator

import "time"

// event is a function that runs at a point in virtual time.
type event struct {
	at  int64  // nanoseconds since the start of the run
	seq uint64 // number of the event; orders events of the same time
	fn  func()
}

// eventLoop is a virtual clock with a queue of events, ordered by time. All events run in the
// goroutine that calls run. The zero value is ready to use.
type eventLoop struct {
	now      int64
	seq      uint64
	queue    []event // binary heap
	executed uint64  // number of events that have run
}

// at schedules fn to run at the virtual time t. A time in the past means now.
func (l *eventLoop) at(t int64, fn func()) {
	l.seq++
	l.queue = append(l.queue, event{at: max(t, l.now), seq: l.seq, fn: fn})
	l.up(len(l.queue) - 1)
}

// after schedules fn after the duration d.
func (l *eventLoop) after(d time.Duration, fn func()) { l.at(l.now+int64(d), fn) }

// run executes events until the queue is empty or the next event is later than end. It then sets
// the clock to end.
func (l *eventLoop) run(end int64) {
	for len(l.queue) > 0 && l.queue[0].at <= end {
		e := l.pop()
		l.now = e.at
		l.executed++
		e.fn()
	}
	l.now = max(l.now, end)
}

func (l *eventLoop) less(i, j int) bool {
	a, b := &l.queue[i], &l.queue[j]
	return a.at < b.at || a.at == b.at && a.seq < b.seq
}

func (l *eventLoop) up(i int) {
	for i > 0 {
		parent := (i - 1) / 2
		if !l.less(i, parent) {
			return
		}
		l.queue[i], l.queue[parent] = l.queue[parent], l.queue[i]
		i = parent
	}
}

func (l *eventLoop) pop() event {
	top := l.queue[0]
	last := len(l.queue) - 1
	l.queue[0] = l.queue[last]
	l.queue[last] = event{}
	l.queue = l.queue[:last]
	for i := 0; ; {
		child := 2*i + 1
		if child >= last {
			return top
		}
		if child+1 < last && l.less(child+1, child) {
			child++
		}
		if !l.less(child, i) {
			return top
		}
		l.queue[i], l.queue[child] = l.queue[child], l.queue[i]
		i = child
	}
}
