package detector

import (
	"time"

	"github.com/concord-kv/concord/internal/sys/backoff"
)

// This file computes how long a leader waits before an optional leadership transfer: to a voter
// with a faster disk, or with a better placement.

// These constants set how long a leader waits before it transfers the leadership to a voter, in
// election timeouts. Urgent transfers do not wait. See [setbacks] for the failures that lengthen
// the wait.
const (
	FirstPause    = 10 // the wait without setbacks; it doubles with each setback
	maxPause      = 600
	SetbackMemory = 2 * maxPause // how long setbacks count; above maxPause, or a failing voter would return to FirstPause
)

// setbacks counts how often a voter has lost the leadership or failed to take it over. Without this
// count, an unreliable voter could be made leader again and again, at the cost of an election each
// time. Every member keeps count, because any of them may become the next leader.
type setbacks struct {
	count  int64
	lastAt int64
}

// AddSetback records that a voter has lost the leadership or has failed to take it over. An orderly
// transfer also counts as a loss; see core.Core.observeLeader.
func (d *Detector) AddSetback(id uint64) {
	count := d.recentSetbacks(id).count
	d.peer(id).setbacks = setbacks{count: count + 1, lastAt: d.now}
}

func (d *Detector) recentSetbacks(id uint64) setbacks {
	s := d.peer(id).setbacks
	if s.count == 0 || !d.Within(SetbackMemory, s.lastAt) {
		return setbacks{lastAt: never}
	}
	return s
}

// RemainingPause returns how long the leader must still wait before a non-urgent leadership
// transfer to the given voter; see core.Standing.Pause.
func (d *Detector) RemainingPause(id uint64) time.Duration {
	s := d.recentSetbacks(id)
	pause := backoff.Doubled(FirstPause*d.ElectionTimeout, s.count, maxPause*d.ElectionTimeout)
	// Measure the wait from the voter's last failure as leader, or from this leader's election if
	// that is later. A new leader must wait too, or an overloaded cluster would change leaders
	// constantly.
	elapsed := time.Duration(d.now - max(s.lastAt, d.roleSince))
	return max(0, pause-elapsed)
}
