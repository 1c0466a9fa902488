package watch

import (
	"slices"

	"github.com/concord-kv/concord/internal/member/events"
)

// maxFuture limits [Set.future]. A diagnosis needs only examples.
const maxFuture = 16

// startsInFuture reports whether w skips revisions that do not exist yet.
func (s *Set) startsInFuture(w *Watch) bool {
	return w.req.Start > 0 && w.req.Start > s.state.NotifiedRevision()+1
}

// Future maps the names of clients to a watch that has not reached its start revision. Its
// Lag.Revisions is the number of revisions that it will still skip.
func (s *Set) Future() map[string]Lag {
	next := s.state.NotifiedRevision() + 1
	s.mu.Lock()
	defer s.mu.Unlock()
	s.future = slices.DeleteFunc(s.future, func(w *Watch) bool { return w.req.Start <= next })
	all := map[string]Lag{}
	for _, w := range s.future {
		if name, address := events.ClientOf(w.ctx); name != "" {
			all[name] = Lag{From: w.req.Start, Revisions: int64(w.req.Start - next), Address: address}
		}
	}
	return all
}
