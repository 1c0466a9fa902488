package search

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest/lincheck"
)

// history contains everything that the clients have seen.
type history struct {
	operations *lincheck.History

	mu sync.Mutex
	// seen contains the changes that results outside of operations prove.
	seen     []change
	watches  []watchRecord
	expiries []expiry
}

// change is the new state of a key at a revision.
type change struct {
	revision   kv.Revision
	key, value string
	deleted    bool
}

func changeOf(k kv.KeyValue) change {
	return change{revision: k.ModRevision, key: string(k.Key), value: string(k.Value)}
}

// watchRecord is what one watch of all keys has delivered.
type watchRecord struct {
	member  string
	start   kv.Revision
	batches []watchBatch
	// compacted is the revision in the error with which a compaction has ended the watch, or 0.
	compacted kv.Revision
}

type watchBatch struct {
	revision kv.Revision
	changes  []change
}

// expiry is a read that has not found the key of a lease.
type expiry struct {
	key string
	ttl time.Duration
	// age is the time from the start of the last successful renewal to the end of the read.
	age time.Duration
}

// newHistory numbers the calls and the returns, because many of them happen at the same virtual time.
func newHistory() *history {
	var clock atomic.Int64
	return &history{operations: lincheck.NewHistory(func() int64 { return clock.Add(1) })}
}

func (h *history) update(add func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	add()
}

// check must run outside the bubble, because the check for linearizability needs a limit in real time. A lost write is
// not linearizable, because the clients read all keys after each round.
func (h *history) check() error {
	changes, err := checkWatches(h.watches)
	if err == nil {
		err = checkDelivered(changes, slices.Concat(h.seen, provenChanges(h.operations.Operations())))
	}
	return errors.Join(err, checkExpiries(h.expiries), h.operations.Check(lincheck.Options{Timeout: 5 * time.Minute}))
}

// checkWatches checks that each watch has delivered each revision once, in order, and with the same changes as the other
// watches. It returns these changes.
func checkWatches(watches []watchRecord) (map[kv.Revision][]change, error) {
	all := map[kv.Revision][]change{}
	for _, w := range watches {
		own, err := w.revisions()
		if err != nil {
			return nil, fmt.Errorf("the watch on %s from revision %d %w", w.member, w.start, err)
		}
		for _, revision := range slices.Sorted(maps.Keys(own)) {
			if first, known := all[revision]; known && !slices.Equal(first, own[revision]) {
				return nil, fmt.Errorf("watches differ at revision %d: %+v, and on %s %+v", revision, first, w.member, own[revision])
			}
			all[revision] = own[revision]
		}
	}
	return all, nil
}

// revisions relies on the rule that each revision changes a key.
func (w watchRecord) revisions() (map[kv.Revision][]change, error) {
	own := map[kv.Revision][]change{}
	next := w.start
	for _, batch := range w.batches {
		for i, c := range batch.changes {
			sameRevision := i > 0 && c.revision == batch.changes[i-1].revision
			if !sameRevision && c.revision != next {
				return nil, fmt.Errorf("has delivered revision %d instead of %d", c.revision, next)
			}
			own[c.revision] = append(own[c.revision], c)
			next = c.revision + 1
		}
		if batch.revision >= next {
			return nil, fmt.Errorf("has reported progress to revision %d without revision %d", batch.revision, next)
		}
	}
	if w.compacted != 0 && w.compacted < next {
		return nil, fmt.Errorf("needs revision %d, but was ended by the compaction at %d", next, w.compacted)
	}
	return own, nil
}

// provenChanges returns the acknowledged writes, and the writes that reads have returned.
func provenChanges(operations []lincheck.Operation) (changes []change) {
	for _, o := range operations {
		a := o.Answer
		switch {
		case o.Unknown:
		case o.Kind == lincheck.Put, o.Kind == lincheck.Swap && a.Done:
			changes = append(changes, change{revision: a.Revision, key: o.Key, value: o.Value})
		case o.Kind == lincheck.Delete && a.Done:
			changes = append(changes, change{revision: a.Revision, key: o.Key, deleted: true})
		case o.Kind == lincheck.Get && a.Done:
			changes = append(changes, change{revision: a.Mod, key: o.Key, value: a.Value})
		}
	}
	return changes
}

// checkDelivered checks that the watches agree with the other results. A compaction can hide a revision from all watches.
func checkDelivered(delivered map[kv.Revision][]change, proven []change) error {
	for _, c := range proven {
		if events, known := delivered[c.revision]; known && !slices.Contains(events, c) {
			return fmt.Errorf("a client has seen %+v, but the watches have delivered %+v", c, events)
		}
	}
	return nil
}

func checkExpiries(expiries []expiry) error {
	for _, e := range expiries {
		if e.age < e.ttl {
			return fmt.Errorf("the lease of %s has the TTL %v, but has expired within %v", e.key, e.ttl, e.age)
		}
	}
	return nil
}

func (h *history) writeTo(w io.Writer) {
	for _, o := range h.operations.Operations() {
		fmt.Fprintln(w, o)
	}
	for _, c := range h.seen {
		fmt.Fprintf(w, "seen %+v\n", c)
	}
	for _, e := range h.expiries {
		fmt.Fprintf(w, "expiry of %s: TTL %v, age %v\n", e.key, e.ttl, e.age)
	}
	for _, watch := range h.watches {
		fmt.Fprintf(w, "watch on %s from revision %d, compacted at %d\n", watch.member, watch.start, watch.compacted)
		for _, batch := range watch.batches {
			fmt.Fprintf(w, "  %+v\n", batch)
		}
	}
}
