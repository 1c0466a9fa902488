package search

import (
	"cmp"
	"context"
	"slices"
	"sync"
)

// moment is the time at which the nth event of a kind happens on the target. The zero moment is immediately.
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
)

// trigger is a function that waits for a moment.
type trigger struct {
	moment
	target *machine // nil: any machine
	seen   int      // events so far
	fire   func(*machine)
	fired  chan struct{}
}

// triggers contains the triggers that have not fired.
type triggers struct {
	mu      sync.Mutex
	waiting []*trigger
}

// await calls f at the moment, and reports whether that has come before the end of ctx. The member does not continue
// until f has returned.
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

// notify fires the triggers whose moment has come. If number is 0, each trigger counts the events since its creation.
func (m *machine) notify(e event, number int) {
	due := m.triggers.take(func(t *trigger) bool {
		if t.event != e || cmp.Or(t.target, m) != m {
			return false
		}
		t.seen++
		return cmp.Or(number, t.seen) == t.n
	})
	for _, t := range due {
		t.fire(m)
		close(t.fired)
	}
}
