package filter

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

func compile(t testing.TB, expression string) *Filter {
	t.Helper()
	f, err := Compile(expression)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func put(t testing.TB, s kv.KV, key, value string) {
	t.Helper()
	if _, err := kv.Put(t.Context(), s, key, value); err != nil {
		t.Fatal(err)
	}
}

// describe returns a batch as one line, such as "4: enter a, leave b".
func describe(b kv.WatchBatch) string {
	var events []string
	for _, ev := range b.Events {
		events = append(events, ev.Match.String()+" "+string(ev.KV.Key))
	}
	return fmt.Sprintf("%d: %s", b.Revision, strings.Join(events, ", "))
}

// expectSelected selects the changes from the revision start on, and compares them.
func expectSelected(t *testing.T, s kv.Store, start kv.Revision, selection Selection, want ...string) {
	t.Helper()
	next, stop := iter.Pull2(s.Watch(t.Context(), kv.WatchRequest{Key: []byte("a"), End: []byte("z"), Start: start, PrevKV: true}))
	defer stop()
	for _, w := range want {
		b, err, ok := next()
		if err != nil || !ok {
			t.Fatalf("watch ended with %v, want %q", err, w)
		}
		b.Events = selection.Select(b.Events)
		if describe(b) != w {
			t.Errorf("batch %q, want %q", describe(b), w)
		}
	}
}

func TestSelect(t *testing.T) {
	s := kvtest.NewModel(kv.Limits{})
	put(t, s, "a", `{"up":true}`)       // 2
	put(t, s, "b", `{"up":false}`)      // 3
	put(t, s, "b", `{"up":true}`)       // 4
	put(t, s, "b", `{"up":true,"x":1}`) // 5
	put(t, s, "b", `{"up":true,"x":1}`) // 6
	put(t, s, "c", `{"up":false}`)      // 7
	put(t, s, "a", `text`)              // 8
	if _, err := kv.DeleteRange(t.Context(), s, kv.Op{Key: []byte("a"), End: []byte("z")}); err != nil {
		t.Fatal(err)
	}
	expectSelected(t, s, 4, Selection{Where: compile(t, "up"), Changed: true}, "3: ", "4: enter b", "5: change b", "6: ", "7: ", "8: leave a", "9: leave b")
}

// TestSelectKeyChangedTwice selects the events of a transaction that changes a key twice. Both
// events have the state before the transaction as their previous state.
func TestSelectKeyChangedTwice(t *testing.T) {
	const up, down, deleted = `{"up":true}`, `{"up":false}`, ""
	for _, c := range []struct{ before, first, second, want string }{
		{down, up, deleted, "3: enter a, leave a"},
		{up, down, deleted, "3: leave a"},
		{up, deleted, up, "3: leave a, enter a"},
		{up, deleted, down, "3: leave a"},
		{down, deleted, up, "3: enter a"},
		{up, up, deleted, "3: leave a"},
	} {
		var events []kv.Event
		for _, value := range []string{c.first, c.second} {
			ev := kv.Event{
				KV:   kv.KeyValue{Key: []byte("a"), Value: []byte(value), ModRevision: 3},
				Prev: &kv.KeyValue{Key: []byte("a"), Value: []byte(c.before), ModRevision: 2},
			}
			if value == deleted {
				ev.Type = kv.DeleteEvent
			}
			events = append(events, ev)
		}
		selection := Selection{Where: compile(t, "up"), Changed: true}
		if got := describe(kv.WatchBatch{Revision: 3, Events: selection.Select(events)}); got != c.want {
			t.Errorf("%q, then %q and %q: got %q, want %q", c.before, c.first, c.second, got, c.want)
		}
	}
}

// TestSelectAfterCompaction selects a change whose previous value is compacted. The key may have
// matched.
func TestSelectAfterCompaction(t *testing.T) {
	s := kvtest.NewModel(kv.Limits{})
	put(t, s, "a", `{"up":true}`)  // 2
	put(t, s, "b", `{"up":false}`) // 3
	put(t, s, "a", `{"up":false}`) // 4
	put(t, s, "a", `{"up":true}`)  // 5
	if _, err := s.Compact(t.Context(), 4); err != nil {
		t.Fatal(err)
	}
	expectSelected(t, s, 4, Selection{Where: compile(t, "up")}, "3: ", "4: leave a", "5: enter a")
}

func TestFind(t *testing.T) {
	s := kvtest.NewModel(kv.Limits{})
	for i := range 3000 {
		put(t, s, fmt.Sprintf("svc/%04d", i), fmt.Sprintf(`{"weight":%d}`, i%10))
	}
	put(t, s, "svc/text", "text")
	all := kv.Range{Key: []byte("svc/"), End: kv.Prefix([]byte("svc/"))}
	find := func(change func(*kv.Range), expression string) Result {
		t.Helper()
		r := all
		change(&r)
		res, err := Find(t.Context(), s, r, compile(t, expression))
		if err != nil {
			t.Fatal(err)
		}
		return res
	}
	res := find(func(*kv.Range) {}, "weight == 3")
	if res.Count != 300 || len(res.KVs) != 300 || res.More || res.Scanned != 3001 || res.Skipped != 1 || res.Revision != 3002 || res.Hint != "" {
		t.Errorf("found %d, %d keys, more %v, scanned %d, skipped %d, revision %d, hint %q", res.Count, len(res.KVs), res.More, res.Scanned, res.Skipped, res.Revision, res.Hint)
	}
	res = find(func(r *kv.Range) { r.Limit, r.KeysOnly = 2, true }, "weight == 3")
	if len(res.KVs) != 2 || !res.More || string(res.KVs[1].Key) != "svc/0013" || res.KVs[1].Value != nil || res.Scanned > 1000 {
		t.Errorf("with limit 2: %+v", res)
	}
	res = find(func(r *kv.Range) {
		r.Limit, r.Sort = 1, kv.Sort{By: kv.SortByMod, Order: kv.Descending}
	}, "weight == 3")
	if len(res.KVs) != 1 || !res.More || string(res.KVs[0].Key) != "svc/2993" {
		t.Errorf("last change: %+v", res)
	}
	res = find(func(r *kv.Range) { r.CountOnly = true }, `key endsWith "7"`)
	if res.Count != 300 || res.KVs != nil {
		t.Errorf("count: %+v", res)
	}
	res = find(func(*kv.Range) {}, "wieght == 3")
	if !strings.Contains(res.Hint, "no value has the field wieght; the closest field is weight") {
		t.Errorf("misspelled field: hint %q", res.Hint)
	}
	res = find(func(*kv.Range) {}, "weight == three")
	if !strings.Contains(res.Hint, `write it in quotes: "three"`) {
		t.Errorf("missing quotes: hint %q", res.Hint)
	}
	res = find(func(*kv.Range) {}, "revision > 3")
	if !strings.Contains(res.Hint, "mod_revision") {
		t.Errorf("revision as a field: hint %q", res.Hint)
	}
	r := all
	r.Reserve = func(int64) error { return kv.ErrOverloaded }
	if _, err := Find(t.Context(), s, r, compile(t, "weight == 3")); !errors.Is(err, kv.ErrOverloaded) {
		t.Errorf("find without memory: %v, want %v", err, kv.ErrOverloaded)
	}
}

// limitedStore rejects reads of more than two keys, like a member with large values.
type limitedStore struct{ kv.KV }

func (s limitedStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if r.Limit > 2 {
		if err := r.Reserve(pager.MaxBytes + 1); err != nil {
			return kv.RangeResult{}, err
		}
	}
	return s.KV.Range(ctx, r)
}

func TestFindWithLargeValues(t *testing.T) {
	s := kvtest.NewModel(kv.Limits{})
	for _, key := range []string{"a", "b", "c", "d", "e"} {
		put(t, s, key, "x")
	}
	res, err := Find(t.Context(), limitedStore{s}, kv.Range{Key: []byte("a"), End: []byte{0}}, compile(t, `raw == "x"`))
	if err != nil || len(res.KVs) != 5 {
		t.Errorf("found %d keys, %v; want 5", len(res.KVs), err)
	}
}

func TestSetEvaluatesEachVersionOnce(t *testing.T) {
	var set Set
	first, err := set.compile(t.Context(), "", "up")
	if err != nil {
		t.Fatal(err)
	}
	second, err := set.compile(t.Context(), "", "up")
	if err != nil || first.program != second.program {
		t.Fatalf("the second filter is %p (%v), want %p", second, err, first)
	}
	k := kv.KeyValue{Key: []byte("a"), Value: []byte(`{"up":true}`), ModRevision: 7}
	var running sync.WaitGroup
	for range 8 {
		running.Go(func() {
			if !first.matchShared(t.Context(), &k).match {
				t.Error("the key does not match")
			}
		})
	}
	running.Wait()
	k.Value = nil // a second evaluation would return false
	if !second.matchShared(t.Context(), &k).match {
		t.Error("the filter evaluated the same version again")
	}
	k.ModRevision = 8
	if second.matchShared(t.Context(), &k).match {
		t.Error("the filter returned the result of another version")
	}
}

func TestSetRemovesUnusedFilters(t *testing.T) {
	var set Set
	for i := range 10 {
		if _, err := set.compile(t.Context(), "", fmt.Sprintf("a == %d", i)); err != nil {
			t.Fatal(err)
		}
	}
	used, err := set.compile(t.Context(), "", "b")
	if err != nil {
		t.Fatal(err)
	}
	for left := 11; left > 1; {
		runtime.GC() // the removal runs after a collection, on another goroutine
		runtime.Gosched()
		set.mu.Lock()
		left = len(set.filters)
		set.mu.Unlock()
	}
	runtime.KeepAlive(used)
}

func BenchmarkMatch(b *testing.B) {
	f := compile(b, `role == "web" && weight > 0`)
	k := kv.KeyValue{Key: []byte("svc/a"), Value: []byte(`{"role":"web","weight":3,"addr":"10.0.0.1:80","zone":"eu-1"}`)}
	for b.Loop() {
		f.Match(&k)
	}
}

// BenchmarkSharedWatches measures the selection of one event for 1,000 watches.
func BenchmarkSharedWatches(b *testing.B) {
	var set Set
	first, _ := set.compile(b.Context(), "", `role == "web" && weight > 0`)
	second, _ := set.compile(b.Context(), "", `role == "web" && weight > 0`)
	if first.program != second.program {
		b.Fatal("the watches do not share the filter")
	}
	value := []byte(`{"role":"web","weight":3,"addr":"10.0.0.1:80","zone":"eu-1"}`)
	events := []kv.Event{{KV: kv.KeyValue{Key: []byte("svc/a"), Value: value, Version: 1}}}
	for b.Loop() {
		events[0].KV.ModRevision++
		for range 1000 {
			Selection{Where: first}.Select(events)
		}
	}
}
