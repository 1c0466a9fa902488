package replica

import (
	"time"

	"github.com/concord-kv/concord/internal/sys/backoff"
)

// This file computes how long a leader waits before an optional leadership transfer: to a voter with a faster disk, or with a better
// placement.

// Durations for the wait before an optional leadership transfer to a voter; see [setbacks]. Each value is a number of election
// timeouts.
const (
	firstPause    = 10 // the wait without setbacks; it doubles with each setback
	maxPause      = 600
	setbackMemory = 2 * maxPause // how long setbacks count; above maxPause, or a failing voter would return to firstPause
)

// setbacks counts how often a voter has lost the leadership, or has not taken it in a transfer. Without this count, a voter whose link
// or disk fails again and again would get the leadership back each time, and each failure would cost an election. Every member keeps
// these counts for all voters, so that the next leader has them too.
type setbacks struct {
	count  int64
	lastAt int64
}

// addSetback records that a voter has lost the leadership without having announced its departure, or that a leadership transfer to it
// has failed.
func (d *detector) addSetback(id uint64) {
	count := d.recentSetbacks(id).count
	d.peer(id).setbacks = setbacks{count: count + 1, lastAt: d.now}
}

func (d *detector) recentSetbacks(id uint64) setbacks {
	s := d.peer(id).setbacks
	if s.count == 0 || !d.within(setbackMemory, s.lastAt) {
		return setbacks{lastAt: never}
	}
	return s
}

// remainingPause returns how long an optional leadership transfer to the voter id must still wait; see [Standing.Pause]. The wait
// restarts with each term, so that the leadership cannot rotate quickly among voters that are slow only while they lead.
func (d *detector) remainingPause(id uint64) time.Duration {
	s := d.recentSetbacks(id)
	pause := backoff.Doubled(firstPause*d.electionTimeout, s.count, maxPause*d.electionTimeout)
	elapsed := time.Duration(d.now - max(s.lastAt, d.roleSince))
	return max(0, pause-elapsed)
}
