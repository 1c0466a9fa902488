package mvcc

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

func put(s *Store, key, value string) kv.Revision {
	tx := s.Begin()
	tx.Put([]byte(key), []byte(value), 0, 0)
	return tx.Commit()
}

// compactAll compacts up to rev and frees as much memory as possible.
func compactAll(t testing.TB, s *Store, rev kv.Revision) {
	t.Helper()
	s.SetCompacted(rev)
	for i := 0; s.CompactStep(1000); i++ {
		if i > 10_000_000 {
			t.Fatal("CompactStep always returns true")
		}
	}
}

func TestEmptyStore(t *testing.T) {
	s := New(Options{})
	defer s.Close()
	v := s.View()
	defer v.Close()
	if v.Revision() != 1 || v.CompactRevision() != 0 {
		t.Fatalf("a new store has revision %d and compacted revision %d, want 1 and 0", v.Revision(), v.CompactRevision())
	}
	r, err := v.Range(&kv.Range{Key: []byte{0}, End: []byte{0}, Revision: 1})
	if want := (kv.RangeResult{Header: kv.Header{Revision: 1}}); err != nil || !cmp.Equal(r, want) {
		t.Fatalf("Range = %+v, %v; want %+v", r, err, want)
	}
	tx := s.Begin()
	if _, existed := tx.Delete([]byte("a")); existed {
		t.Fatal("Delete reports that a missing key existed")
	}
	if rev := tx.Commit(); rev != 1 {
		t.Fatalf("a transaction without changes created revision %d, want 1", rev)
	}
	s.Begin().Discard()
	if m := s.Stats().MemoryBytes; m > 8<<20 {
		t.Fatalf("an empty store uses %d bytes of memory", m)
	}
}

func TestKeyWrittenRepeatedlyInTransaction(t *testing.T) {
	s := New(Options{})
	defer s.Close()
	put(s, "a", "0")
	tx := s.Begin()
	tx.Put([]byte("a"), []byte("1"), 7, 0)
	tx.Put([]byte("b"), []byte("x"), 0, 0)
	tx.Put([]byte("a"), []byte("2"), 0, 9)
	if _, existed := tx.Delete([]byte("b")); !existed {
		t.Fatal("Delete reports that key b does not exist")
	}
	tx.Put([]byte("c"), []byte("y"), 0, 0)
	tx.Delete([]byte("c"))
	tx.Put([]byte("c"), []byte("z"), 0, 0)
	rev := tx.Commit()
	v := s.View()
	defer v.Close()
	for _, want := range []kv.KeyValue{
		{Key: []byte("a"), Value: []byte("2"), CreateRevision: rev - 1, ModRevision: rev, Version: 3, Expires: 9},
		{Key: []byte("c"), Value: []byte("z"), CreateRevision: rev, ModRevision: rev, Version: 1},
	} {
		if got, _ := v.Get(want.Key, 0); !cmp.Equal(got, want) {
			t.Errorf("key %s differs (-want +got):\n%s", want.Key, cmp.Diff(want, got))
		}
	}
	var got []string
	err := v.Changes(rev, rev, &kv.WatchRequest{Key: []byte{0}, End: []byte{0}, PrevKV: true}, nil, func(_ kv.Revision, ev kv.Event) bool {
		prev := ""
		if ev.Prev != nil {
			prev = string(ev.Prev.Value)
		}
		got = append(got, fmt.Sprint(ev.Type, string(ev.KV.Key), string(ev.KV.Value), prev))
		return true
	})
	if want := "[PUTa10 PUTbx PUTa20 DELETEb PUTcy DELETEc PUTcz]"; err != nil || fmt.Sprint(got) != want {
		t.Fatalf("changes = %v, %v; want %s", got, err, want)
	}
	checkStore(t, s)
}

func TestLargeKeysAndValues(t *testing.T) {
	s := New(Options{})
	defer func() { s.Close() }()
	long := bytes.Repeat([]byte("k"), maxKey)
	huge := make([]byte, 64<<20)
	for i := range huge {
		huge[i] = byte(i >> 12)
	}
	tx := s.Begin()
	tx.Put(long, nil, 0, 0)
	tx.Put(long[:maxKey-1], []byte("x"), 0, 0)
	tx.Put([]byte{0}, []byte{}, 0, 0)
	tx.Put([]byte("huge"), huge, 1, 2)
	tx.Put([]byte("edge"), huge[:largeRecord-32], 0, 0)
	rev := tx.Commit()
	check := func() {
		t.Helper()
		v := s.View()
		defer v.Close()
		for key, want := range map[string][]byte{string(long): nil, string(long[:maxKey-1]): []byte("x"), "\x00": nil, "huge": huge, "edge": huge[:largeRecord-32]} {
			if x, ok := v.Get([]byte(key), rev); !ok || !bytes.Equal(x.Value, want) || string(x.Key) != key {
				t.Fatalf("key %.20q: found %v, %d bytes, or wrong content", key, ok, len(x.Value))
			}
		}
		if r, err := v.Range(&kv.Range{Key: []byte{0}, End: []byte{0}, KeysOnly: true}); err != nil || r.Count != 5 {
			t.Fatalf("Range returned %d keys, error %v; want 5", r.Count, err)
		}
	}
	check()
	v := s.View()
	var buf bytes.Buffer
	if _, err := v.WriteTo(&buf); err != nil {
		t.Fatal(err)
	}
	v.Close()
	s.Close()
	s = New(Options{})
	if err := s.Load(&buf, 2); err != nil {
		t.Fatal(err)
	}
	check()
	tx = s.Begin()
	tx.Delete([]byte("huge"))
	compactAll(t, s, tx.Commit())
	if m := s.Stats().MemoryBytes; m > 16<<20 {
		t.Fatalf("%d bytes are still used after the large value was deleted", m)
	}
	checkStore(t, s)
}

// TestTree adds and removes many keys, so that the tree grows and shrinks by several
// levels.
func TestTree(t *testing.T) {
	for style := range 4 {
		t.Run(fmt.Sprint(style), func(t *testing.T) {
			s := New(Options{})
			defer s.Close()
			w := &randomTest{rng: rand.New(rand.NewPCG(uint64(style), 1)), keys: 30_000, keyStyle: style}
			there := map[string]bool{}
			for round := range 6 {
				for range 15_000 {
					k := string(w.randomKey())
					tx := s.Begin()
					if round%2 == 0 || w.rng.IntN(10) == 0 {
						tx.Put([]byte(k), []byte("v"), 0, 0)
						there[k] = true
					} else {
						if _, existed := tx.Delete([]byte(k)); existed != there[k] {
							t.Fatalf("Delete(%q) = %v, want the opposite", k, existed)
						}
						delete(there, k)
					}
					tx.Commit()
				}
				put(s, "a", "")
				there["a"] = true
				compactAll(t, s, put(s, "a", ""))
				checkStore(t, s)
				if st := s.Stats(); st.Keys != int64(len(there)) {
					t.Fatalf("%d keys, want %d", st.Keys, len(there))
				}
			}
			tx := s.Begin()
			for k := range there {
				tx.Delete([]byte(k))
			}
			tx.Commit()
			compactAll(t, s, put(s, "b", ""))
			put(s, "b", "")
			compactAll(t, s, put(s, "b", ""))
			checkStore(t, s)
			if _, height := s.tree.rootAndHeight(); s.hash.keys.Load() != 1 || height > 1 {
				t.Fatalf("%d keys remain at height %d, want 1 key and height 0 or 1", s.hash.keys.Load(), height)
			}
		})
	}
}

// benchKey returns key number i, with 32 bytes. The keys are not in ascending order.
func benchKey(dst []byte, i int) []byte {
	var b [8]byte
	binary.BigEndian.PutUint64(b[:], uint64(i)*0x9E3779B97F4A7C15)
	return append(hex.AppendEncode(append(dst[:0], "/bench/key/"...), b[:]), "/tail"...)
}

func putMany(s *Store, keys, from int) {
	value := bytes.Repeat([]byte("v"), 256)
	var key []byte
	for i := from; i < keys; i++ {
		key = benchKey(key, i)
		tx := s.Begin()
		tx.Put(key, value, 0, 0)
		tx.Commit()
	}
}

// TestMemoryIsReturned checks that the memory of history and deleted keys is freed.
func TestMemoryIsReturned(t *testing.T) {
	need.Long(t)
	const keys = 200_000
	s := New(Options{})
	defer s.Close()
	putMany(s, keys, 0)
	fresh := s.Stats()
	for range 5 {
		putMany(s, keys, 0)
	}
	full := s.Stats()
	if full.HistoryBytes < 5*keys*256 || full.MemoryBytes < 4*fresh.MemoryBytes {
		t.Fatalf("the history uses %d of %d bytes, expected more", full.HistoryBytes, full.MemoryBytes)
	}
	compactAll(t, s, s.Revision())
	compactAll(t, s, put(s, "x", ""))
	checkStore(t, s)
	after := s.Stats()
	if after.MemoryBytes > fresh.MemoryBytes*13/10 || after.HistoryBytes != 0 || after.Versions != keys+1 {
		t.Fatalf("with one version per key: %+v, after compaction: %+v", fresh, after)
	}
	// Retain a random twentieth of the keys.
	rng := rand.New(rand.NewPCG(3, 4))
	var key []byte
	tx := s.Begin()
	for i := range keys {
		if rng.IntN(20) > 0 {
			key = benchKey(key, i)
			tx.Delete(key)
		}
	}
	tx.Commit()
	put(s, "x", "")
	compactAll(t, s, s.Revision())
	put(s, "x", "")
	compactAll(t, s, s.Revision())
	for range 5000 {
		put(s, "x", "") // gives the hash table time to shrink, and repeats the evacuation of stuck pages
	}
	compactAll(t, s, s.Revision())
	checkStore(t, s)
	last := s.Stats()
	if last.MemoryBytes > fresh.MemoryBytes/20+24<<20 {
		t.Fatalf("with all keys: %+v, with a twentieth of the keys: %+v", fresh, last)
	}
}

// TestMemoryStaysBoundedUnderChurn creates and deletes keys continuously. The memory
// usage must not grow.
func TestMemoryStaysBoundedUnderChurn(t *testing.T) {
	s := New(Options{})
	defer s.Close()
	at := int64(0)
	for i := range 200_000 {
		tx := s.Begin()
		tx.Put(benchKey(nil, i), []byte("value"), 0, 0)
		if i >= 1000 {
			tx.Delete(benchKey(nil, i-1000))
		}
		tx.Commit()
		if i%1000 == 999 {
			s.SetCompacted(s.Revision())
		}
		s.CompactStep(20)
		if i == 50_000 {
			at = s.Stats().MemoryBytes
		}
	}
	checkStore(t, s)
	if m := s.Stats().MemoryBytes; m > at+2*pageSize || m > 40<<20 {
		t.Fatalf("%d bytes used after 50,000 changes, %d after 200,000", at, m)
	}
}

// TestLongLivedView checks that the content of a view does not change, and that its
// memory is freed after it was closed.
func TestLongLivedView(t *testing.T) {
	const keys = 50_000
	s := New(Options{})
	defer s.Close()
	putMany(s, keys, 0)
	fresh := s.Stats().MemoryBytes
	v := s.View()
	whole := &kv.Range{Key: []byte{0}, End: []byte{0}}
	before, err := v.Range(whole)
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		for i := range keys {
			tx := s.Begin()
			if i%3 == 0 {
				tx.Delete(benchKey(nil, i))
			} else {
				tx.Put(benchKey(nil, i), []byte("new"), 0, 0)
			}
			tx.Commit()
		}
		compactAll(t, s, s.Revision())
	}
	after, err := v.Range(whole)
	if err != nil || !sameResult(before, after) {
		t.Fatalf("the view changed: %d keys, later %d, error %v", before.Count, after.Count, err)
	}
	if r, err := v.Range(&kv.Range{Key: []byte{0}, End: []byte{0}, Revision: 100}); err != nil || r.Count != 99 {
		t.Fatalf("Range at revision 100 returned %d keys, error %v; want 99", r.Count, err)
	}
	v.Close()
	compactAll(t, s, put(s, "x", ""))
	compactAll(t, s, put(s, "x", ""))
	checkStore(t, s)
	if st := s.Stats(); st.MemoryBytes > fresh || st.PinnedBytes != 0 {
		t.Fatalf("statistics after the view was closed: %+v, want at most %d bytes of memory and no pinned bytes", st, fresh)
	}
}

func TestCloseWithOpenView(t *testing.T) {
	s := New(Options{})
	put(s, "a", "1")
	v, w := s.View(), s.View()
	s.Close()
	if s.unmapped.Load() {
		t.Fatal("memory was unmapped although a view is open")
	}
	if x, ok := v.Get([]byte("a"), 0); !ok || string(x.Value) != "1" {
		t.Fatalf("Get = %v, %v; want value 1", x, ok)
	}
	v.Close()
	late := s.View()
	if _, err := late.Range(&kv.Range{Key: []byte("a")}); err != kv.ErrClosed {
		t.Fatalf("Range after Close returned %v, want ErrClosed", err)
	}
	if _, ok := s.Get([]byte("a")); ok {
		t.Fatal("Get after Close found a key")
	}
	late.Close()
	if s.unmapped.Load() {
		t.Fatal("memory was unmapped although a view is open")
	}
	w.Close()
	if !s.unmapped.Load() {
		t.Fatal("memory is still mapped after the last view was closed")
	}
}

// TestConcurrentReaders transfers amounts between accounts, while readers check that
// the sum is constant at current and older revisions. At the same time, keys are
// created and deleted, the hash table grows and pages are evacuated. Each value
// contains its key and revision.
func TestConcurrentReaders(t *testing.T) {
	const accounts, total, rounds = 500, 500 * 1000, 4000
	s := New(Options{})
	defer s.Close()
	w := &randomTest{t: t, rng: rand.New(rand.NewPCG(1, 1)), store: s}
	account := func(i int) []byte { return fmt.Appendf(nil, "account/%04d", i) }
	value := func(key []byte, rev kv.Revision, amount uint64) []byte {
		b := binary.BigEndian.AppendUint64(nil, amount)
		return append(binary.BigEndian.AppendUint64(b, uint64(rev)), key...)
	}
	tx := s.Begin()
	for i := range accounts {
		tx.Put(account(i), value(account(i), tx.Revision(), total/accounts), 0, 0)
	}
	tx.Commit()
	var stop atomic.Bool
	var wait sync.WaitGroup
	for n := range 3 {
		wait.Go(func() { (&accountReader{s, n, total, &stop}).run(t) })
	}
	wait.Go(func() { copyAccounts(t, s, total, &stop) })
	extra := 0
	for round := range rounds {
		tx := s.Begin()
		a, b := account(w.rng.IntN(accounts)), account(w.rng.IntN(accounts))
		x, _ := tx.Get(a)
		if amount := binary.BigEndian.Uint64(x.Value); amount > 0 && !bytes.Equal(a, b) {
			move := w.rng.Uint64N(amount)
			y, _ := tx.Get(b)
			other := binary.BigEndian.Uint64(y.Value)
			tx.Put(a, value(a, tx.Revision(), amount-move), 0, 0)
			tx.Put(b, value(b, tx.Revision(), other+move), 0, 0)
		}
		for range w.rng.IntN(8) {
			k := fmt.Appendf(nil, "account/%04d/%d", w.rng.IntN(accounts), extra)
			extra++
			tx.Put(k, value(k, tx.Revision(), 0), 0, 0)
			if w.rng.IntN(2) == 0 {
				tx.Delete(fmt.Appendf(nil, "account/%04d/%d", w.rng.IntN(accounts), w.rng.IntN(extra)))
			}
		}
		tx.Commit()
		if round%50 == 0 && s.Revision() > s.CompactRevision()+100 {
			s.SetCompacted(s.Revision() - 50)
		}
		s.CompactStep(50)
		if round%20 == 0 {
			w.forceEvacuation()
		}
	}
	stop.Store(true)
	wait.Wait()
	checkStore(t, s)
}

// copyAccounts checks the sum of the accounts in snapshots.
func copyAccounts(t *testing.T, s *Store, total uint64, stop *atomic.Bool) {
	for !stop.Load() {
		var buf bytes.Buffer
		v := s.View()
		_, err := v.WriteTo(&buf)
		v.Close()
		if err != nil {
			t.Error(err)
			return
		}
		c := New(Options{})
		if err := c.Load(&buf, 2); err != nil {
			t.Error(err)
			c.Close()
			return
		}
		checkStore(t, c)
		w := c.View()
		for rev := max(w.CompactRevision(), 2); rev <= w.Revision(); rev += 7 {
			sum := uint64(0)
			c.scan([]byte{0}, []byte{0}, rev, func(found []keyVersion) bool {
				for _, f := range found {
					sum += binary.BigEndian.Uint64(c.version(f.version).fields().value)
				}
				return true
			})
			if sum != total || w.Revision() != v.Revision() || w.CompactRevision() != v.CompactRevision() {
				t.Errorf("the sum at revision %d of %d in the copy is %d", rev, w.Revision(), sum)
			}
		}
		w.Close()
		c.Close()
	}
}

type accountReader struct {
	s     *Store
	seed  int
	total uint64
	stop  *atomic.Bool
}

func (a *accountReader) run(t *testing.T) {
	s, total, stop := a.s, a.total, a.stop
	rng := rand.New(rand.NewPCG(uint64(a.seed), 9))
	last := kv.Revision(0)
	for !stop.Load() {
		v := s.View()
		if v.Revision() < last {
			t.Errorf("the revision decreased to %d from %d", v.Revision(), last)
		}
		last = v.Revision()
		rev := max(v.CompactRevision(), 2)
		rev += kv.Revision(rng.Int64N(int64(v.Revision()-rev) + 1))
		r, err := v.Range(&kv.Range{Key: []byte("account/"), End: []byte("account0"), Revision: rev})
		if err != nil {
			t.Error(err)
		}
		sum := uint64(0)
		for _, x := range r.KVs {
			if len(x.Value) < 16 || !bytes.Equal(x.Value[16:], x.Key) || binary.BigEndian.Uint64(x.Value[8:]) != uint64(x.ModRevision) {
				t.Errorf("key %q has value %q at revision %d", x.Key, x.Value, x.ModRevision)
				v.Close()
				return
			}
			sum += binary.BigEndian.Uint64(x.Value)
		}
		if sum != total {
			t.Errorf("the sum at revision %d of %d is %d, with %d keys", rev, v.Revision(), sum, r.Count)
			v.Close()
			return
		}
		for _, x := range r.KVs[:min(50, len(r.KVs))] {
			if y, ok := v.Get(x.Key, rev); !ok || !sameKV(x, y) {
				t.Errorf("Get(%q) at revision %d = %v, %v; but Range returned %v", x.Key, rev, y, ok, x)
			}
			if y, ok := s.Get(x.Key); ok && (!bytes.Equal(y.Value[16:], x.Key) || binary.BigEndian.Uint64(y.Value[8:]) != uint64(y.ModRevision)) {
				t.Errorf("Get(%q) = %v, which is the value of a different key or revision", x.Key, y)
			}
		}
		at := kv.Revision(0)
		_ = v.Changes(v.CompactRevision(), 0, &kv.WatchRequest{Key: []byte("account/0"), End: []byte("account/1"), PrevKV: true}, nil, func(rev kv.Revision, ev kv.Event) bool {
			if rev < at || ev.Type == kv.PutEvent && !bytes.Equal(ev.KV.Value[16:], ev.KV.Key) {
				t.Errorf("received a change at revision %d after revision %d: %v", rev, at, ev)
			}
			at = rev
			return true
		})
		v.Close()
	}
}
