package search

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest/lincheck"
)

// history records the results that the clients have received, so that they can be checked at the
// end of the scenario.
type history struct {
	operations *lincheck.History

	mu sync.Mutex
	// seen contains the key changes that clients have seen in requests that are not checked for
	// linearizability.
	seen       []change
	watches    []watchRecord
	keyWatches []keyWatch
	expiries   []expiry
	tokens     []tokenUse
	// rejected maps the value of each rejected write to its error. It contains only errors that
	// guarantee that the write had no effect.
	rejected map[string]error
}

// change is the new state of a key at a revision.
type change struct {
	revision   kv.Revision
	key, value string
	deleted    bool
}

func (c change) String() string {
	if c.deleted {
		return fmt.Sprintf("%.40s deleted at %d", c.key, c.revision)
	}
	return fmt.Sprintf("%.40s=%.20q at %d", c.key, c.value, c.revision)
}

func changeOf(k kv.KeyValue) change {
	return change{revision: k.ModRevision, key: string(k.Key), value: string(k.Value)}
}

// watchRecord contains the events that one watch has delivered to a client.
type watchRecord struct {
	member  string
	start   kv.Revision
	batches []watchBatch
	// compacted is 0 unless the watch failed because of a compaction. It is then the compacted
	// revision that the error reported.
	compacted kv.Revision
}

// keyWatch records the events of a watch of a single key. The revision of the first batch is the
// revision at which the watch started.
type keyWatch struct {
	watchRecord
	key string
	// memberSawAll is true if one member served the whole watch and saw every revision, without
	// skipping any by loading a snapshot. A compaction may then end the watch only if it removes an
	// undelivered event.
	memberSawAll bool
}

type watchBatch struct {
	revision kv.Revision
	changes  []change
}

// expiry records that a read no longer found a key with a TTL or a lease, which means that the key
// has expired.
type expiry struct {
	key string
	ttl time.Duration
	// age is an upper bound for how long the key lived. It runs from sending the last put or
	// renewal until a read found the key missing.
	age time.Duration
}

// newHistory returns an empty record of client operations. It orders the starts and ends of
// operations with a counter instead of a clock, because many of them happen at the same virtual
// time.
func newHistory() *history {
	var clock atomic.Int64
	return &history{operations: lincheck.NewHistory(func() int64 { return clock.Add(1) }), rejected: map[string]error{}}
}

func (h *history) update(add func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	add()
}

// highestRevision returns the revision of the newest change that a client has seen.
func (h *history) highestRevision() (highest kv.Revision) {
	h.update(func() {
		for _, c := range slices.Concat(h.seen, provenChanges(h.operations.Operations())) {
			highest = max(highest, c.revision)
		}
	})
	return highest
}

func (h *history) reject(t kv.Txn, err error) {
	for _, op := range t.Success {
		if value := string(op.Value); strings.HasPrefix(value, valuePrefix) {
			h.update(func() { h.rejected[value] = err })
		}
	}
}

// check verifies all results that the clients have recorded. Call it outside the testing/synctest
// bubble, because it needs a timeout in real time.
func (h *history) check() error {
	changes, err := checkWatches(h.watches)
	proven := slices.Concat(h.seen, provenChanges(h.operations.Operations()))
	errs := []error{
		err, checkDelivered(changes, proven), checkExpiries(h.expiries), checkOnce(changes),
		checkRejected(h.rejected, slices.Concat(proven, slices.Concat(slices.Collect(maps.Values(changes))...))),
		// The linearizability check also finds lost writes, because the clients read all keys after
		// each round of faults.
		h.operations.Check(lincheck.Options{Timeout: 5 * time.Minute}),
	}
	for _, w := range h.keyWatches {
		if err := w.check(changes); err != nil {
			errs = append(errs, fmt.Errorf("the watch of %s on %s %w", w.key, w.member, err))
		}
	}
	for _, use := range h.tokens {
		errs = append(errs, use.check())
	}
	return errors.Join(errs...)
}

// checkOnce returns an error if the watches have delivered the same unique value at two revisions,
// which means that a retried write was executed twice.
func checkOnce(delivered map[kv.Revision][]change) error {
	written := map[string]kv.Revision{}
	for _, revision := range slices.Sorted(maps.Keys(delivered)) {
		for _, c := range delivered[revision] {
			first, known := written[c.value]
			if known && first != revision {
				return fmt.Errorf("the write %v was already executed at revision %d", c, first)
			}
			if strings.HasPrefix(c.value, valuePrefix) {
				written[c.value] = revision
			}
		}
	}
	return nil
}

// checkRejected returns an error if a write has taken effect although the client received an error
// that guarantees the opposite.
func checkRejected(rejected map[string]error, changes []change) error {
	for _, c := range changes {
		if err := rejected[c.value]; err != nil {
			return fmt.Errorf("a write of %.40s has taken effect at revision %d despite its final error: %w", c.key, c.revision, err)
		}
	}
	return nil
}

// check returns an error if the watch has missed or reordered changes of its key. The argument
// holds the changes of all keys.
func (w keyWatch) check(all map[kv.Revision][]change) error {
	if len(w.batches) == 0 {
		return nil
	}
	changesKey := func(c change) bool { return c.key == w.key }
	last := w.batches[0].revision
	for _, batch := range w.batches[1:] {
		if batch.revision < last || batch.revision == last && len(batch.changes) > 0 {
			return fmt.Errorf("has delivered revision %d after %d", batch.revision, last)
		}
		for revision := last + 1; revision <= batch.revision; revision++ {
			i := slices.IndexFunc(all[revision], changesKey)
			if i >= 0 && !slices.Contains(batch.changes, all[revision][i]) {
				return fmt.Errorf("has omitted the change at revision %d", revision)
			}
		}
		if err := checkDelivered(all, batch.changes); err != nil {
			return err
		}
		last = batch.revision
	}
	if w.compacted == 0 {
		return nil
	}
	// The watch has failed because of a compaction. Look for a justification: a compacted revision
	// that may contain an event that the watch has not delivered.
	for revision := last + 1; revision <= w.compacted; revision++ {
		changes, known := all[revision]
		if !w.memberSawAll || !known || slices.ContainsFunc(changes, changesKey) {
			return nil
		}
	}
	return fmt.Errorf("has missed no event after revision %d, but was ended by the compaction at %d", last, w.compacted)
}

// checkWatches checks that each watch has delivered each revision once, in order, and with the same
// changes as the other watches. It returns these changes.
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

// revisions groups the delivered changes by revision. It returns an error if the watch has skipped
// or repeated a revision. A watch of all keys must deliver every revision, because every revision
// changes at least one key.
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

// provenChanges returns the key changes that have certainly happened: acknowledged writes, and
// writes whose value a read has returned.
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

// checkDelivered checks that the watches have not missed a change that a client has seen.
func checkDelivered(delivered map[kv.Revision][]change, proven []change) error {
	for _, c := range proven {
		// Skip revisions that no watch has delivered. They may have been compacted before a watch
		// could read them.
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
	for _, value := range slices.Sorted(maps.Keys(h.rejected)) {
		fmt.Fprintf(w, "rejected %.20s: %v\n", value, h.rejected[value])
	}
	for _, watch := range h.watches {
		watch.writeTo(w, "all keys")
	}
	for _, watch := range h.keyWatches {
		watch.writeTo(w, watch.key)
	}
}

func (w watchRecord) writeTo(out io.Writer, keys string) {
	fmt.Fprintf(out, "watch of %s on %s from revision %d, compacted at %d\n", keys, w.member, w.start, w.compacted)
	for _, batch := range w.batches {
		fmt.Fprintf(out, "  %d %v\n", batch.revision, batch.changes)
	}
}
