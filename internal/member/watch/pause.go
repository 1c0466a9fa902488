package watch

import "time"

// Sending a separate response costs the member and the client much more CPU time than adding an event to a response. If many
// watches receive frequent changes, each of them therefore pauses after a delivery, and then delivers several revisions in one
// response.
const (
	// A watch counts as busy if its last delivery contained several revisions, and its keys change more often than once per
	// busyInterval.
	busyInterval = 6 * time.Millisecond
	// Watches with frequent changes pause between deliveries, to combine more events in one response. The length of the pause is
	// pausePerWatch times the number of queued watches, but at most maxPause.
	pausePerWatch = 25 * time.Microsecond
	maxPause      = 25 * time.Millisecond
	// The watches do not pause at all if the pause would be shorter than minPause. A small number of watches is therefore never
	// delayed.
	minPause = time.Millisecond
)

// pace measures how often the keys that a watch observes change.
type pace struct {
	last time.Duration // time of the last delivery, since the creation of the Set
	busy bool
}

func (p *pace) delivered(revisions int, now time.Duration) {
	p.busy = revisions > 1 && now-p.last < time.Duration(revisions)*busyInterval
	p.last = now
}

// pause delays the watch w: it adds w to the queue only when the current pause ends, and starts a pause if there is none. If
// too few watches are queued to justify a new pause, it does nothing and returns false. All paused watches resume together, so
// that they deliver the same revisions, and the events need to be encoded only once.
func (q *queue) pause(w *Watch) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.paused) == 0 {
		length := time.Duration(len(q.waiting)-q.first) * pausePerWatch
		if length < minPause {
			return false
		}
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
