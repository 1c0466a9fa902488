package simulator

import (
	"errors"
	"slices"

	"github.com/concord-kv/concord/internal/state/mvcc"
	"github.com/concord-kv/concord/kv"
)

// watcher simulates Node.Watch on a key range and reconnects to random members. It must receive
// every change exactly once and in order.
type watcher struct {
	sim          *simulation
	id           int
	request      kv.WatchRequest
	next         kv.Revision // next revision to read
	member       *member
	generation   uint64
	subscription mvcc.Watcher
	replaced     <-chan struct{}
	slow         bool // reads rarely, so that compaction can remove revisions before they are read
}

func (s *simulation) startWatcher(i int) {
	w := &watcher{sim: s, id: i, next: 1, slow: s.clientRand.chance(0.3)}
	w.request = kv.WatchRequest{Key: []byte("k"), End: []byte("l"), PrevKV: s.clientRand.chance(0.5)}
	if s.clientRand.chance(0.5) {
		w.request.Key, w.request.End = []byte(s.randomKey()), nil
	}
	s.workload.watchers = append(s.workload.watchers, w)
}

// runWatchers lets the watchers on m read their events after m has applied log entries.
func (s *simulation) runWatchers(m *member) {
	for _, w := range s.workload.watchers {
		if w.member == nil || !w.member.running() || w.member.generation != w.generation || s.clientRand.chance(0.001) {
			w.attach(s.members[s.clientRand.IntN(len(s.members))])
		}
		if w.member == m && (!w.slow || s.clientRand.chance(0.02)) {
			w.readIfWoken()
		}
	}
}

// attach moves the watcher to another member, where it continues at the same revision.
func (w *watcher) attach(m *member) {
	w.detach()
	if !m.running() {
		return
	}
	w.member, w.generation = m, m.generation
	w.replaced = m.process.machine.Watch(&w.subscription, &w.request, w)
	w.read()
}

func (w *watcher) detach() {
	w.subscription.Close()
	w.member = nil
}

// Wake implements [mvcc.Waker]. It does nothing, because runWatchers polls the watchers each time
// that a member has applied log entries.
func (*watcher) Wake() {}

// readIfWoken reads new changes of the watched keys. It reports a violation if the state machine
// has not notified the watcher of a revision that contains such a change.
func (w *watcher) readIfWoken() {
	select {
	case <-w.replaced:
		w.attach(w.member)
		return
	default:
	}
	before := w.next
	revs, all := w.subscription.TakeRevisions(nil)
	if seen := w.read(); seen == 0 {
		return
	}
	for rev := before; rev < w.next; rev++ {
		touched := slices.ContainsFunc(w.sim.model.changes[rev], func(c keyChange) bool { return kv.InRange([]byte(c.key), w.request.Key, w.request.End) })
		if touched && (all && !slices.Contains(revs, rev) || len(revs) == 0 || rev < revs[0] || rev > revs[len(revs)-1]) {
			violate("watcher %d at %s was woken for revisions %v (all %v), but revision %d also changed its range", w.id, w.member, revs, all, rev)
		}
	}
}

// read reads all changes since the last call and compares them with those of the reference model.
func (w *watcher) read() (seen int) {
	v := w.member.process.machine.View()
	defer v.Close()
	to := v.Header().Revision
	if to < w.next {
		return 0 // this member has not applied the next revision yet
	}
	want := w.expected(to)
	seen = 0
	err := v.Changes(w.next, to, &w.request, nil, func(rev kv.Revision, ev kv.Event) bool {
		if seen >= len(want) {
			violate("watcher %d at %s received an unexpected event: %v of %q at revision %d", w.id, w.member, ev.Type, ev.KV.Key, rev)
		}
		w.checkEvent(rev, &ev, &want[seen])
		seen++
		return true
	})
	switch {
	case errors.Is(err, kv.ErrCompacted):
		if w.next >= w.sim.model.compacted {
			violate("watcher %d received ErrCompacted for revision %d, but the compacted revision is %d", w.id, w.next, w.sim.model.compacted)
		}
		w.next = w.sim.model.revision + 1
		return 0
	case err != nil:
		violate("watcher %d: %v", w.id, err)
	case seen != len(want):
		violate("watcher %d at %s missed %d of %d changes in revisions %d to %d", w.id, w.member, len(want)-seen, len(want), w.next, to)
	}
	w.next = to + 1
	w.sim.stats.watchEvents += seen
	return seen
}

// expected returns the unread changes in the watched range, up to and including the given revision.
func (w *watcher) expected(to kv.Revision) (out []keyChange) {
	if to > w.sim.model.revision {
		violate("watcher %d: %s is at revision %d, but the last committed revision is %d", w.id, w.member, to, w.sim.model.revision)
	}
	for rev := w.next; rev <= to; rev++ {
		for _, c := range w.sim.model.changes[rev] {
			if kv.InRange([]byte(c.key), w.request.Key, w.request.End) {
				out = append(out, c)
			}
		}
	}
	return out
}

func (w *watcher) checkEvent(rev kv.Revision, ev *kv.Event, want *keyChange) {
	same := rev == want.kv.ModRevision && (ev.Type == kv.DeleteEvent) == want.deleted && equalKV(ev.KV, want.kv)
	prev, existed := w.sim.model.keyAt(want.key, rev-1)
	switch {
	case same && ev.Prev != nil:
		same = existed && equalKV(prev, *ev.Prev)
	case w.request.PrevKV && existed && rev > w.sim.model.compacted:
		same = false // the previous value is available and must be in the event
	}
	if !same {
		violate("watcher %d at %s received %v %s at revision %d; the model has %s (deleted %v)",
			w.id, w.member, ev.Type, describeKVs([]kv.KeyValue{ev.KV}), rev, describeKVs([]kv.KeyValue{want.kv}), want.deleted)
	}
}
