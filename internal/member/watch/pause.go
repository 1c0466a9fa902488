package watch

import "time"

// A response costs the member and the client much more CPU time than a further event in it. If many
// watches are busy, they therefore pause after each delivery, and then deliver several revisions at once.
const (
	// A watch is busy if it has delivered several revisions at once, and more than one per busyInterval.
	busyInterval = 6 * time.Millisecond
	// A pause lasts pausePerWatch for each watch in the queue, but at most maxPause.
	pausePerWatch = 25 * time.Microsecond
	maxPause      = 25 * time.Millisecond
	// A shorter pause than minPause is omitted, so that a few watches are never delayed.
	minPause = time.Millisecond
)

// pace measures how often the range of a watch changes.
type pace struct {
	last time.Duration // time of the last delivery, since the creation of the Set
	busy bool
}

func (p *pace) delivered(revisions int, now time.Duration) {
	p.busy = revisions > 1 && now-p.last < time.Duration(revisions)*busyInterval
	p.last = now
}

// pause adds w to the queue at the end of the current pause, or of a new one. It does nothing and
// returns false if too few watches wait. All watches share the pause, so that they deliver the same
// revisions, which are then encoded once.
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
