package mvcc

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// model is a simple reference implementation of the key space. It retains all changes.
type model struct {
	rev, compacted kv.Revision
	events         []modelEvent
}

type modelEvent struct {
	rev kv.Revision
	ev  kv.Event // Prev is set whenever the key existed
}

// at returns the keys at revision rev.
func (m *model) at(rev kv.Revision) map[string]kv.KeyValue {
	state := map[string]kv.KeyValue{}
	for _, e := range m.events {
		if e.rev > rev {
			break
		}
		if e.ev.Type == kv.DeleteEvent {
			delete(state, string(e.ev.KV.Key))
		} else {
			state[string(e.ev.KV.Key)] = e.ev.KV
		}
	}
	return state
}

func (m *model) rangeAt(current, rev kv.Revision, r *kv.Range) kv.RangeResult {
	result := kv.RangeResult{Header: kv.Header{Revision: current}}
	for _, x := range m.at(rev) {
		if kv.InRange(x.Key, r.Key, r.End) {
			if !r.NoCount {
				result.Count++
			}
			if (r.MinMod == 0 || x.ModRevision >= r.MinMod) && (r.MaxMod == 0 || x.ModRevision <= r.MaxMod) &&
				(r.MinCreate == 0 || x.CreateRevision >= r.MinCreate) && (r.MaxCreate == 0 || x.CreateRevision <= r.MaxCreate) {
				result.KVs = append(result.KVs, x)
			}
		}
	}
	if r.CountOnly {
		result.KVs = nil
		return result
	}
	slices.SortFunc(result.KVs, func(a, b kv.KeyValue) int { return bytes.Compare(a.Key, b.Key) })
	by := func(a, b kv.KeyValue) int {
		switch r.Sort.By {
		case kv.SortByVersion:
			return int(a.Version - b.Version)
		case kv.SortByCreate:
			return int(a.CreateRevision - b.CreateRevision)
		case kv.SortByMod:
			return int(a.ModRevision - b.ModRevision)
		case kv.SortByValue:
			return bytes.Compare(a.Value, b.Value)
		}
		return bytes.Compare(a.Key, b.Key)
	}
	slices.SortStableFunc(result.KVs, func(a, b kv.KeyValue) int {
		if r.Sort.Order == kv.Descending {
			return by(b, a)
		}
		return by(a, b)
	})
	if r.Limit > 0 && int64(len(result.KVs)) > r.Limit {
		result.KVs, result.More = result.KVs[:r.Limit], true
	}
	if r.KeysOnly {
		for i := range result.KVs {
			result.KVs[i].Value = nil
		}
	}
	return result
}

func (m *model) changes(compacted, from, to kv.Revision, w *kv.WatchRequest) (out []modelEvent) {
	for _, e := range m.events {
		if e.rev < from || e.rev > to || !kv.InRange(e.ev.KV.Key, w.Key, w.End) {
			continue
		}
		if e.ev.Type == kv.PutEvent && w.NoPut || e.ev.Type == kv.DeleteEvent && w.NoDelete {
			continue
		}
		if !w.PrevKV || e.rev <= compacted {
			e.ev.Prev = nil
		}
		out = append(out, e)
	}
	return out
}

// randomTest makes random calls to a store and compares the results with a model.
type randomTest struct {
	t        testing.TB
	rng      *rand.Rand
	store    *Store
	model    model
	views    []View
	keys     int
	keyStyle int
}

func (w *randomTest) randomKey() []byte {
	n := w.rng.IntN(w.keys)
	switch w.keyStyle {
	case 1: // all keys share a long prefix
		return fmt.Appendf(nil, "/registry/a/very/long/prefix/%06d", n)
	case 2: // some keys are prefixes of others, and some contain zero bytes
		return bytes.Repeat([]byte{byte(n % 3)}, 1+n/3%40)
	case 3:
		return fmt.Appendf(nil, "%x", n*2654435761)
	}
	return fmt.Appendf(nil, "k%d", n)
}

func (w *randomTest) randomRange() (key, end []byte) {
	switch w.rng.IntN(5) {
	case 0:
		return w.randomKey(), nil
	case 1:
		return []byte{0}, []byte{0}
	case 2:
		return w.randomKey(), []byte{0}
	case 3:
		k := w.randomKey()
		k = k[:1+w.rng.IntN(len(k))]
		return k, kv.Prefix(k)
	}
	return w.randomKey(), w.randomKey()
}

func (w *randomTest) randomValue() []byte {
	n := w.rng.IntN(40)
	if w.rng.IntN(200) == 0 {
		n = w.rng.IntN(70_000)
	}
	if w.rng.IntN(1500) == 0 {
		n = largeRecord - 100 + w.rng.IntN(200)
	}
	return bytes.Repeat([]byte{byte(w.rng.IntN(256))}, n)
}

func sameKV(a, b kv.KeyValue) bool {
	equal := bytes.Equal(a.Key, b.Key) && bytes.Equal(a.Value, b.Value)
	a.Key, a.Value, b.Key, b.Value = nil, nil, nil, nil
	return equal && fmt.Sprint(a) == fmt.Sprint(b)
}

func sameResult(a, b kv.RangeResult) bool {
	return a.Header == b.Header && a.More == b.More && a.Count == b.Count && slices.EqualFunc(a.KVs, b.KVs, sameKV)
}

func sameEvent(a, b modelEvent) bool {
	if (a.ev.Prev == nil) != (b.ev.Prev == nil) || a.ev.Prev != nil && !sameKV(*a.ev.Prev, *b.ev.Prev) {
		return false
	}
	return a.rev == b.rev && a.ev.Type == b.ev.Type && sameKV(a.ev.KV, b.ev.KV)
}

func brief[T any](x T) string {
	s := fmt.Sprintf("%+v", x)
	return s[:min(len(s), 3000)]
}

func (w *randomTest) write() {
	tx := w.store.Begin()
	rev := w.model.rev + 1
	n := 1
	if w.rng.IntN(3) == 0 {
		n = w.rng.IntN(30)
	}
	state := w.model.at(w.model.rev)
	before := maps.Clone(state)
	changed := false
	for range n {
		k := w.randomKey()
		old, existed := state[string(k)]
		got, ok := tx.Get(k)
		if ok != existed || existed && !sameKV(got.Clone(), old) {
			w.t.Fatalf("Get(%q) in a transaction = %v, %v; want %v, %v", k, got, ok, old, existed)
		}
		e := modelEvent{rev: rev}
		if prev, ok := before[string(k)]; ok {
			e.ev.Prev = &prev
		}
		if w.rng.IntN(4) == 0 {
			prev, ok := tx.Delete(k)
			if ok != existed || existed && !sameKV(prev.Clone(), old) {
				w.t.Fatalf("Delete(%q) = %v, %v; want %v, %v", k, prev, ok, old, existed)
			}
			if !existed {
				continue
			}
			e.ev.Type = kv.DeleteEvent
			e.ev.KV = kv.KeyValue{Key: k, ModRevision: rev}
			delete(state, string(k))
		} else {
			e.ev.KV = kv.KeyValue{Key: k, Value: w.randomValue(), CreateRevision: rev, ModRevision: rev, Version: 1}
			if existed {
				e.ev.KV.CreateRevision, e.ev.KV.Version = old.CreateRevision, old.Version+1
			}
			if w.rng.IntN(5) == 0 {
				e.ev.KV.Lease = kv.LeaseID(w.rng.Int64())
			}
			if w.rng.IntN(5) == 0 {
				e.ev.KV.Expires = kv.Time(w.rng.Int64())
			}
			now, prev := tx.Put(k, e.ev.KV.Value, e.ev.KV.Lease, e.ev.KV.Expires)
			if !sameKV(now.Clone(), e.ev.KV) || (prev.Version != 0) != existed || existed && !sameKV(prev.Clone(), old) {
				w.t.Fatalf("Put(%q) = %v, %v; want %v, %v", k, now, prev, e.ev.KV, old)
			}
			state[string(k)] = e.ev.KV
		}
		changed = true
		w.model.events = append(w.model.events, e)
	}
	if changed && w.rng.IntN(4) == 0 {
		w.checkRangeInTx(tx, rev)
	}
	if tx.Changed() != changed {
		w.t.Fatalf("Changed = %v, want %v", tx.Changed(), changed)
	}
	if got := tx.Commit(); changed && got != rev || !changed && got != w.model.rev {
		w.t.Fatalf("Commit = %d, want %d if changed is true (changed: %v)", got, rev, changed)
	}
	if changed {
		w.model.rev = rev
	}
}

// checkRangeInTx reads a range in a transaction with changes.
func (w *randomTest) checkRangeInTx(tx *Tx, rev kv.Revision) {
	r := w.randomRequest()
	got, err := tx.Range(r)
	w.model.rev++
	want := w.model.rangeAt(rev, rev, r)
	w.model.rev--
	if r.Revision == 0 && (err != nil || !sameResult(got, want)) {
		w.t.Fatalf("Range(%+v) in a transaction: error %v, got %s, want %s", r, err, brief(got), brief(want))
	}
}

func (w *randomTest) randomRequest() *kv.Range {
	r := &kv.Range{}
	r.Key, r.End = w.randomRange()
	some := func() kv.Revision {
		if w.rng.IntN(4) > 0 {
			return 0
		}
		return 1 + kv.Revision(w.rng.Int64N(int64(w.model.rev)))
	}
	if w.rng.IntN(3) == 0 {
		r.Limit = w.rng.Int64N(10)
	}
	if w.rng.IntN(3) == 0 {
		r.Sort = kv.Sort{By: kv.SortTarget(w.rng.IntN(5)), Order: kv.SortOrder(w.rng.IntN(3))}
	}
	if w.rng.IntN(3) == 0 {
		r.MinMod, r.MaxMod, r.MinCreate, r.MaxCreate = some(), some(), some(), some()
	}
	r.KeysOnly, r.CountOnly, r.NoCount = w.rng.IntN(6) == 0, w.rng.IntN(6) == 0, w.rng.IntN(3) == 0
	return r
}

// check compares the results of a view with the model, at a random revision.
func (w *randomTest) check(v View) {
	r := w.randomRequest()
	if w.rng.IntN(2) == 0 {
		r.Revision = kv.Revision(w.rng.Int64N(int64(v.rev) + 3))
	}
	got, err := v.Range(r)
	var compacted *kv.CompactedError
	switch {
	case r.Revision > v.rev:
		if !errors.Is(err, kv.ErrFutureRevision) {
			w.t.Fatalf("Range at revision %d, view at %d: got %v, want ErrFutureRevision", r.Revision, v.rev, err)
		}
	case r.Revision != 0 && r.Revision < v.compacted:
		if !errors.As(err, &compacted) || compacted.Compacted != v.compacted {
			w.t.Fatalf("Range at revision %d, compacted at %d: got %v, want a CompactedError", r.Revision, v.compacted, err)
		}
	default:
		at := r.Revision
		if at == 0 {
			at = v.rev
		}
		want := w.model.rangeAt(v.rev, at, r)
		if err != nil || !sameResult(got, want) {
			w.t.Fatalf("Range(%+v) at revision %d, view at %d, compacted at %d: error %v, got %s, want %s", r, at, v.rev, v.compacted, err, brief(got), brief(want))
		}
		k := w.randomKey()
		x, ok := v.Get(k, at)
		wx, wok := w.model.at(at)[string(k)]
		if ok != wok || !sameKV(x, wx) {
			w.t.Fatalf("Get(%q, %d) = %v, %v; want %v, %v", k, at, x, ok, wx, wok)
		}
	}
	w.checkChanges(v)
	w.checkHistory(v)
}

func (w *randomTest) checkChanges(v View) {
	q := &kv.WatchRequest{PrevKV: w.rng.IntN(2) == 0, NoPut: w.rng.IntN(5) == 0, NoDelete: w.rng.IntN(5) == 0}
	q.Key, q.End = w.randomRange()
	from := 1 + kv.Revision(w.rng.Int64N(int64(v.rev)))
	to := kv.Revision(w.rng.Int64N(int64(v.rev) + 5))
	var got []modelEvent
	err := v.Changes(from, to, q, nil, func(rev kv.Revision, ev kv.Event) bool {
		got = append(got, modelEvent{rev, ev})
		return true
	})
	if from < v.compacted {
		if !errors.Is(err, kv.ErrCompacted) {
			w.t.Fatalf("Changes from revision %d, compacted at %d: got %v, want ErrCompacted", from, v.compacted, err)
		}
		return
	}
	if to == 0 || to > v.rev {
		to = v.rev
	}
	want := w.model.changes(v.compacted, from, to, q)
	if err != nil || !slices.EqualFunc(got, want, sameEvent) {
		w.t.Fatalf("Changes(%d, %d, %+v), compacted at %d: error %v, got %s, want %s", from, to, q, v.compacted, err, brief(got), brief(want))
	}
}

func (w *randomTest) step() {
	switch n := w.rng.IntN(100); {
	case n < 60:
		w.write()
	case n < 65 && len(w.views) < 4:
		w.views = append(w.views, w.store.View())
	case n < 70 && len(w.views) > 0:
		i := w.rng.IntN(len(w.views))
		w.views[i].Close()
		w.views = slices.Delete(w.views, i, i+1)
	case n < 73 && w.model.rev > w.model.compacted+1:
		w.model.compacted += 1 + kv.Revision(w.rng.Int64N(int64(w.model.rev-w.model.compacted)))
		w.store.SetCompacted(w.model.compacted)
	case n < 85:
		w.store.CompactStep(w.rng.IntN(50))
	case n < 87:
		w.forceEvacuation()
	case n < 88 && len(w.views) == 0:
		w.reloadSnapshot()
	case n < 94 && len(w.views) > 0:
		w.check(w.views[w.rng.IntN(len(w.views))])
	default:
		v := w.store.View()
		w.check(v)
		v.Close()
	}
}

// forceEvacuation evacuates a random page, although the page is not sparse.
func (w *randomTest) forceEvacuation() {
	s := w.store
	if s.compact.evacuating == 0 {
		s.versions.closePage()
		s.survivors.closePage()
		s.keys.closePage()
		s.tree.leaves.closePage()
		s.tree.inners.closePage()
		for range 10 {
			slot := 1 + w.rng.Uint32N(s.mem.slots-1)
			p := s.mem.info(slot)
			if p.open || p.evacuating || p.retired || p.maxRev >= int64(s.compact.next) || p.live == 0 {
				continue
			}
			if p.kind == pageFree || p.kind == pageIndex || p.kind == pageLarge {
				continue
			}
			s.compact.evacuating, s.compact.offset, s.compact.stuck, p.evacuating = slot, 0, false, true
			s.tree.leaves.dropFreeNodes(slot)
			s.tree.inners.dropFreeNodes(slot)
			break
		}
	}
	budget := w.rng.IntN(100)
	if s.compact.evacuating != 0 {
		s.evacuatePage(&budget)
	}
}

// keepLastChanges removes the changes that a later change of the same key and revision
// replaced. The last change takes the position of the first one.
func (m *model) keepLastChanges() {
	var kept []modelEvent
	at := map[string]int{}
	for i, e := range m.events {
		if i == 0 || m.events[i-1].rev != e.rev {
			clear(at)
		}
		if n, ok := at[string(e.ev.KV.Key)]; ok {
			kept[n] = e
			continue
		}
		at[string(e.ev.KV.Key)] = len(kept)
		kept = append(kept, e)
	}
	m.events = kept
}

// reloadSnapshot replaces the store by a copy, which it loads from a snapshot.
func (w *randomTest) reloadSnapshot() {
	v := w.store.View()
	var buf bytes.Buffer
	if n, err := v.WriteTo(&buf); err != nil || n != int64(buf.Len()) {
		w.t.Fatalf("WriteTo = %d, %v; it wrote %d bytes", n, err, buf.Len())
	}
	v.Close()
	before := w.store.Stats()
	w.store.Close()
	first := bytes.Clone(buf.Bytes())
	w.model.keepLastChanges()
	w.store = New(Options{})
	if err := w.store.Load(&buf, 1+w.rng.IntN(3)); err != nil {
		w.t.Fatal(err)
	}
	after := w.store.Stats()
	if before.Keys != after.Keys || before.LiveBytes != after.LiveBytes {
		w.t.Fatalf("statistics before the snapshot: %+v, after loading it: %+v", before, after)
	}
	v = w.store.View()
	var again bytes.Buffer
	if _, err := v.WriteTo(&again); err != nil || !bytes.Equal(again.Bytes()[headerSize:], first[headerSize:]) {
		w.t.Fatalf("the snapshot of a loaded store differs from the one it was loaded from, error %v", err)
	}
	v.Close()
}

func (w *randomTest) run(steps int) {
	w.store = New(Options{})
	w.model = model{rev: 1}
	for range steps {
		w.step()
		if got := w.store.Revision(); got != w.model.rev {
			w.t.Fatalf("revision %d, want %d", got, w.model.rev)
		}
		if got := w.store.CompactRevision(); got != w.model.compacted {
			w.t.Fatalf("compacted revision %d, want %d", got, w.model.compacted)
		}
	}
	for _, v := range w.views {
		w.check(v)
		v.Close()
	}
	checkStore(w.t, w.store)
	live := w.model.at(w.model.rev)
	if st := w.store.Stats(); st.Keys != int64(len(live)) {
		w.t.Fatalf("%d keys, want %d", st.Keys, len(live))
	}
	w.store.Close()
	if !w.store.unmapped.Load() {
		w.t.Fatal("memory is still mapped after Close")
	}
}

func runModel(t *testing.T, seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 7))
	w := &randomTest{t: t, rng: rng, keys: []int{3, 40, 400}[rng.IntN(3)], keyStyle: rng.IntN(4)}
	w.run(400)
}

func TestStoreMatchesModel(t *testing.T) {
	for seed := range uint64(60) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			if seed >= 10 {
				need.Long(t)
			}
			t.Parallel()
			runModel(t, seed)
		})
	}
}

// FuzzModel runs the random test with arbitrary seeds.
func FuzzModel(f *testing.F) {
	f.Add(uint64(1000))
	f.Fuzz(runModel)
}
