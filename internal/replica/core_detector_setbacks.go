package replica

import (
	"time"

	"github.com/concord-kv/concord/internal/sys/backoff"
)

// This file computes the pause that delays the voluntary transfers of the leadership: to a faster disk, and to a better
// placed voter.

// These times are in election timeouts.
const (
	firstPause    = 10 // doubles with each setback
	maxPause      = 600
	setbackMemory = 2 * maxPause // outlasts the pause, or a voter that keeps failing would start again with firstPause
)

// setbacks counts how often a voter has lost the leadership, or has not taken it in a transfer. Without this memory, a voter whose
// link or disk fails again and again would get the leadership back each time, and each failure would cost an election.
// Every member counts for all voters, so the next leader knows them too.
type setbacks struct {
	count  int64
	lastAt int64
}

// addSetback is the input for a voter that has lost the leadership without an announcement, or has not taken it.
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

// remainingPause returns [Standing.Pause]. The pause also begins with each term, so that the leadership cannot circle
// quickly among voters that are slow only while they lead.
func (d *detector) remainingPause(id uint64) time.Duration {
	s := d.recentSetbacks(id)
	pause := backoff.Doubled(firstPause*d.electionTimeout, s.count, maxPause*d.electionTimeout)
	elapsed := time.Duration(d.now - max(s.lastAt, d.roleSince))
	return max(0, pause-elapsed)
}
