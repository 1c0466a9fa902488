package watch

import "time"

// Under heavy load, a watch pauses after each response, so that its next response can carry several
// revisions. For both member and client, one large response costs much less CPU time than many
// small ones.
const (
	// A watch counts as busy if its last delivery contained several revisions, and its keys change
	// more often than once per busyInterval.
	busyInterval = 6 * time.Millisecond
	// A busy watch pauses between deliveries, to combine more events in one response. The pause
	// grows by pausePerWatch for each watch that is waiting to deliver events, up to maxPause.
	pausePerWatch = 25 * time.Microsecond
	maxPause      = 25 * time.Millisecond
	// minPause is the shortest pause that a watch makes between two deliveries of events. If the
	// computed pause is shorter, as it is under low load, the watch does not pause at all.
	minPause = time.Millisecond
)

// pace tracks how often a watch delivers events, to decide whether the watch is busy.
type pace struct {
	last time.Duration // time of the last delivery, since the creation of the Set
	busy bool
}

func (p *pace) delivered(revisions int, now time.Duration) {
	p.busy = revisions > 1 && now-p.last < time.Duration(revisions)*busyInterval
	p.last = now
}

// pause delays the next delivery of a watch. Under low load, it does nothing and returns false.
func (q *queue) pause(w *Watch) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.paused) == 0 {
		length := time.Duration(len(q.waiting)-q.first) * pausePerWatch
		if length < minPause {
			return false
		}
		// Start one timer that ends the pause of all watches. They then deliver their events
		// together, so each event is encoded only once.
		time.AfterFunc(min(length, maxPause), q.resume)
	}
	q.paused = append(q.paused, w)
	return true
}

func (q *queue) resume() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, w := range q.paused {
		q.push(w)
	}
	q.paused = nil
}
