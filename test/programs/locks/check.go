//go:build unix

package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// hold is the period during which a worker used a lock.
type hold struct {
	lock       string
	token      int64
	start, end time.Time
	worker     int
	// The field killed is true if the worker was killed while it used the lock. The field frozen is
	// true if it was suspended during this time.
	killed, frozen bool
}

// result is the result of the test.
type result struct {
	holds, killed, frozen int
	// handOver is the longest time between killing a lock holder and the moment when another worker
	// acquired the lock. A measurement is ignored if another fault started during it.
	handOver time.Duration
	overlaps []error
}

// holdsOf parses the output of a worker and returns the periods in which it used a lock.
func holdsOf(w *worker, number int) (all []*hold) {
	for line := range strings.Lines(w.Output()) {
		var what, lock string
		var token, at int64
		if n, _ := fmt.Sscan(line, &what, &lock, &token, &at); n != 4 {
			continue // an error message, or a line that was cut by the end of the process
		}
		switch when := time.Unix(0, at); what {
		case holdStart:
			all = append(all, &hold{lock: lock, token: token, start: when, worker: number})
		case holdEnd:
			all[len(all)-1].end = when
		}
	}
	if len(all) > 0 && all[len(all)-1].end.IsZero() {
		last := all[len(all)-1]
		last.end, last.killed = w.killed, true
	}
	for _, h := range all {
		h.frozen = slices.ContainsFunc(w.frozen, func(f [2]time.Time) bool { return h.start.Before(f[1]) && f[0].Before(h.end) })
	}
	return all
}

// check detects workers that used the same lock at the same time. The argument faults contains the
// start time of each injected fault.
func check(workers []*worker, faults []time.Time) (r result) {
	byLock := map[string][]*hold{}
	for i, w := range workers {
		for _, h := range holdsOf(w, i) {
			byLock[h.lock] = append(byLock[h.lock], h)
		}
	}
	for lock, holds := range byLock { // the order affects only the order of the errors
		slices.SortFunc(holds, func(a, b *hold) int { return cmp.Compare(a.token, b.token) })
		var last *hold // the last holder that was not suspended
		for i, h := range holds {
			r.holds++
			if h.killed {
				r.killed++
			}
			if h.frozen {
				r.frozen++
				continue
			}
			if last != nil && h.start.Before(last.end) {
				r.overlaps = append(r.overlaps, fmt.Errorf("lock %s: worker %d (token %d) acquired it %v before worker %d (token %d) stopped using it",
					lock, h.worker, h.token, last.end.Sub(h.start), last.worker, last.token))
			}
			disturbed := func(at time.Time) bool { return i > 0 && at.After(holds[i-1].end) && at.Before(h.start) }
			if i > 0 && holds[i-1].killed && !holds[i-1].frozen && !slices.ContainsFunc(faults, disturbed) {
				r.handOver = max(r.handOver, h.start.Sub(holds[i-1].end))
			}
			last = h
		}
	}
	return r
}
