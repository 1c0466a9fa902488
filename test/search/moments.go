package search

import (
	"cmp"
	"context"
	"slices"
	"sync"
)

// moment specifies when a fault starts: at the n-th occurrence of an event on the affected machine.
// The zero value means immediately.
type moment struct {
	event event
	n     int
}

// event is something that happens in a member.
type event string

const (
	diskChange       event = "change of the disk"
	startupChange    event = "change of the disk since a start"
	membershipChange event = "membership change"
	lateChange       event = "membership change that is already replaced"
	lostEntries      event = "exit because of lost entries"
	receivedSnapshot event = "stored snapshot of the leader"
	newTerm          event = "first applied entry of a term"
	wonElection      event = "won election"
	orderedTransfer  event = "order to take the leadership"
)

// trigger is a function that waits for a moment.
type trigger struct {
	moment
	target *machine // nil: any machine
	seen   int      // events so far
	fire   func(*machine)
	fired  chan struct{}
}

// triggers contains the callbacks that still wait for an event in a member, such as a won election.
type triggers struct {
	mu      sync.Mutex
	waiting []*trigger
}

// await waits for the given event on the target machine, calls f, and returns true. The member's
// goroutine that has caused the event is blocked while f runs. await returns false if ctx ends
// first.
func (all *triggers) await(ctx context.Context, target *machine, at moment, f func(*machine)) bool {
	if at.event == "" {
		f(target)
		return true
	}
	t := &trigger{moment: at, target: target, fire: f, fired: make(chan struct{})}
	all.mu.Lock()
	all.waiting = append(all.waiting, t)
	all.mu.Unlock()
	select {
	case <-t.fired:
	case <-ctx.Done():
	}
	if len(all.take(func(other *trigger) bool { return other == t })) > 0 {
		return false
	}
	<-t.fired
	return true
}

// take removes and returns the selected triggers.
func (all *triggers) take(selected func(*trigger) bool) (taken []*trigger) {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.waiting = slices.DeleteFunc(all.waiting, func(t *trigger) bool {
		isSelected := selected(t)
		if isSelected {
			taken = append(taken, t)
		}
		return isSelected
	})
	return taken
}

// notify runs the test actions that wait for an event on this simulated host.
func (m *machine) notify(e event, number int) {
	due := m.triggers.take(func(t *trigger) bool {
		if t.event != e || cmp.Or(t.target, m) != m {
			return false
		}
		t.seen++
		// Fire the trigger at the nth occurrence of its event. The caller can say which occurrence
		// this is, or pass 0 to use the count in t.seen.
		return cmp.Or(number, t.seen) == t.n
	})
	for _, t := range due {
		t.fire(m)
		close(t.fired)
	}
}
