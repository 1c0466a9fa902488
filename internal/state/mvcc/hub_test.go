package mvcc

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/concord-kv/concord/kv"
)

// wakeFunc is a function that implements [Waker].
type wakeFunc func()

func (f wakeFunc) Wake() { f() }

// TestHubModel compares the notified watchers with a simple list of ranges.
func TestHubModel(t *testing.T) {
	rng := rand.New(rand.NewPCG(5, 6))
	s := New(Options{})
	defer s.Close()
	type watch struct {
		key, end []byte
		w        Watcher
		woken    int
		want     []kv.Revision
	}
	var watches []*watch
	w := &randomTest{rng: rng, keys: 60}
	for range 5000 {
		switch n := rng.IntN(10); {
		case n < 3:
			key, end := w.randomRange()
			x := &watch{key: key, end: end}
			s.Hub().Register(&x.w, &kv.WatchRequest{Key: key, End: end}, wakeFunc(func() { x.woken++ }))
			watches = append(watches, x)
		case n < 5 && len(watches) > 0:
			i := rng.IntN(len(watches))
			watches[i].w.Close()
			watches[i].w.Close() // a second Close must have no effect
			watches = slices.Delete(watches, i, i+1)
		case n < 6 && len(watches) > 0:
			x := watches[rng.IntN(len(watches))]
			got, all := x.w.TakeRevisions(nil)
			want := x.want
			if len(want) > maxTakenRevisions {
				want = []kv.Revision{want[0], want[len(want)-1]}
			}
			if x.woken != min(len(want), 1) || all != (len(x.want) <= maxTakenRevisions) || !slices.Equal(got, want) {
				t.Fatalf("range %q to %q: woken %d times, revisions %v, all %v; want revisions %v", x.key, x.end, x.woken, got, all, x.want)
			}
			x.want, x.woken = nil, 0
		default:
			tx := s.Begin()
			touched := map[*watch]bool{}
			for range 1 + rng.IntN(3) {
				k := w.randomKey()
				tx.Put(k, nil, 0, 0)
				for _, x := range watches {
					if kv.InRange(k, x.key, x.end) {
						touched[x] = true
					}
				}
			}
			rev := tx.Commit()
			for x := range touched {
				x.want = append(x.want, rev)
			}
		}
	}
	for _, x := range watches {
		x.w.Close()
	}
	if h := s.Hub(); h.active.Load() != 0 || len(h.keys) != 0 || h.ranges.root != nil {
		t.Fatal("the hub is not empty after all watchers were closed")
	}
}

// TestWatchersWithEqualHashes checks that watchers of keys with equal hashes are only
// woken for their own key.
func TestWatchersWithEqualHashes(t *testing.T) {
	s := New(Options{})
	defer s.Close()
	h, seen := s.Hub(), map[uint32]string{}
	var keys [2]string
	for i := 0; keys[0] == ""; i++ {
		keys[1] = fmt.Sprint("k", i)
		hash := h.hash([]byte(keys[1]))
		keys[0], seen[hash] = seen[hash], keys[1]
	}
	var watchers [4]Watcher
	for i := range watchers {
		h.Register(&watchers[i], &kv.WatchRequest{Key: []byte(keys[i%2])}, wakeFunc(func() {}))
	}
	for _, closed := range []int{3, 0, 1} { // remove the first, the last and the middle element of the list
		watchers[closed].Close()
		for i, key := range keys {
			rev := put(s, key, "v")
			for j := range watchers {
				if watchers[j].hub == nil {
					continue
				}
				if revs, _ := watchers[j].TakeRevisions(nil); (len(revs) == 1 && revs[0] == rev) != (i == j%2) {
					t.Errorf("watcher of %s after a change of %s: got revisions %v", keys[j%2], key, revs)
				}
			}
		}
	}
	watchers[2].Close()
	if len(h.keys) != 0 {
		t.Error("the hub is not empty after all watchers were closed")
	}
}

// TestWatchWithoutGaps registers and closes watchers during writes. Each watcher must
// receive all changes of its range exactly once and in order, first from the history
// and then through notifications.
func TestWatchWithoutGaps(t *testing.T) {
	const writes, keys = 20_000, 10
	s := New(Options{})
	defer s.Close()
	var wait sync.WaitGroup
	for n := range 6 {
		wait.Go(func() {
			q := &kv.WatchRequest{Key: fmt.Appendf(nil, "k%d", n)}
			if n%2 == 0 {
				q.End = fmt.Appendf(nil, "k%d", n+2)
			}
			watchChanges(t, s, q, writes+1)
		})
	}
	for i := range writes {
		put(s, fmt.Sprintf("k%d", i%keys), fmt.Sprint(i))
		s.CompactStep(10)
	}
	wait.Wait()
}

// watchChanges reads all changes of a range up to a revision, as a watch does.
func watchChanges(t *testing.T, s *Store, q *kv.WatchRequest, until kv.Revision) {
	cursor := kv.Revision(2)
	count := 0
	read := func(v View, from, to kv.Revision) {
		err := v.Changes(from, to, q, nil, func(rev kv.Revision, ev kv.Event) bool {
			if rev < cursor || !kv.InRange(ev.KV.Key, q.Key, q.End) {
				t.Errorf("received change %v at revision %d, but the next one should be at %d or later", ev, rev, cursor)
			}
			count++
			cursor = rev + 1
			return true
		})
		if err != nil {
			t.Error(err)
		}
	}
	woken := make(chan struct{}, 1)
	wake := wakeFunc(func() {
		select {
		case woken <- struct{}{}:
		default:
		}
	})
	var w Watcher
	s.Hub().Register(&w, q, wake)
	v := s.View()
	read(v, cursor, 0)
	cursor = v.Revision() + 1
	v.Close()
	want := 0
	for i := range int(until) - 1 {
		if kv.InRange(fmt.Appendf(nil, "k%d", i%10), q.Key, q.End) {
			want++
		}
	}
	for rounds := 0; count < want; rounds++ {
		<-woken
		revs, all := w.TakeRevisions(nil)
		if len(revs) == 0 {
			continue // woken for the previous registration
		}
		v := s.View()
		for _, rev := range revs {
			if rev >= cursor && all {
				read(v, rev, rev)
			}
		}
		if !all {
			read(v, cursor, revs[1])
		}
		v.Close()
		if rounds%10 == 9 { // register the watcher again
			w.Close()
			s.Hub().Register(&w, q, wake)
			v := s.View()
			read(v, cursor, 0)
			v.Close()
		}
	}
	w.Close()
	if count != want {
		t.Errorf("received %d changes, want %d", count, want)
	}
}

// BenchmarkWatchedPut measures a put while 100,000 watchers watch other keys.
func BenchmarkWatchedPut(b *testing.B) {
	for _, watchers := range []int{0, 100_000} {
		b.Run(fmt.Sprint(watchers), func(b *testing.B) {
			s := New(Options{})
			defer s.Close()
			for i := range watchers {
				r := &kv.WatchRequest{Key: fmt.Appendf(nil, "watched/%06d", i)}
				if i%2 == 1 {
					r.End = kv.Prefix(r.Key)
				}
				s.Hub().Register(new(Watcher), r, wakeFunc(func() {}))
			}
			i := 0
			for b.Loop() {
				tx := s.Begin()
				tx.Put(fmt.Appendf(nil, "key/%d", i%1000), nil, 0, 0)
				tx.Commit()
				i++
				if i%100_000 == 0 {
					s.SetCompacted(s.Revision())
				}
				s.CompactStep(4)
			}
		})
	}
}

// TestNotifiedRevisionNeverPassesWake checks the guarantee of NotifiedRevision: if
// TakeRevisions then returns nothing, the watcher has received all changes up to this
// revision.
func TestNotifiedRevisionNeverPassesWake(t *testing.T) {
	s := New(Options{})
	defer s.Close()
	var w Watcher
	s.Hub().Register(&w, &kv.WatchRequest{Key: []byte("k")}, wakeFunc(func() {}))
	defer w.Close()
	const puts = 20_000
	done := make(chan struct{})
	go func() {
		defer close(done)
		for range puts {
			tx := s.Begin()
			tx.Put([]byte("k"), []byte("v"), 0, 0)
			tx.Commit()
		}
	}()
	var seen kv.Revision = 1
	for seen < puts+1 {
		settled := s.Hub().NotifiedRevision()
		revs, _ := w.TakeRevisions(nil)
		if len(revs) > 0 {
			seen = max(seen, revs[len(revs)-1])
		}
		if seen < settled {
			t.Fatalf("the notified revision is %d, but the watcher has received changes only up to %d", settled, seen)
		}
	}
	<-done
}

// TestBloomFilter checks that the filter contains all added hashes, and only a few
// others.
func TestBloomFilter(t *testing.T) {
	rng := rand.New(rand.NewPCG(7, 8))
	in := map[uint32]bool{}
	var m bloomFilter
	if m.mayContain(0) || !m.full() {
		t.Fatal("the zero value is not empty, or not full")
	}
	for range 10_000 {
		hash := rng.Uint32()
		in[hash] = true
		if m.full() {
			m = newBloomFilter(in)
		}
		m.add(hash)
	}
	for hash := range in {
		if !m.mayContain(hash) {
			t.Fatalf("hash %x is missing in the filter", hash)
		}
	}
	wrong := 0
	for range 100_000 {
		if hash := rng.Uint32(); m.mayContain(hash) && !in[hash] {
			wrong++
		}
	}
	if wrong > 100_000/bloomBitsPerHash {
		t.Errorf("%d of 100,000 lookups returned a wrong true", wrong)
	}
}
