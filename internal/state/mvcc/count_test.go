package mvcc

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/concord-kv/concord/kv"
)

// TestCountDuringWrites counts keys while another goroutine creates and deletes keys. Each count
// must be the one of the requested revision.
func TestCountDuringWrites(t *testing.T) {
	t.Parallel()
	const keys, writes, readers = 500, 20_000, 4
	s := New(Options{})
	defer s.Close()
	change := func(f func(*Tx)) {
		tx := s.Begin()
		f(tx)
		tx.Commit()
	}
	for i := range keys {
		change(func(tx *Tx) { tx.Put(fmt.Appendf(nil, "k%03d", i), nil, 0, 0) })
	}
	base := s.Revision()
	// Each even revision after base creates a key, and each odd one deletes a key and overwrites
	// another one.
	want := func(rev kv.Revision) int64 { return keys + int64(rev-base)%2 }
	var done atomic.Bool
	var group sync.WaitGroup
	for range readers {
		group.Go(func() {
			for !done.Load() {
				v := s.View()
				for _, rev := range []kv.Revision{v.Revision(), max(base, v.Revision()-3)} {
					got, err := v.Range(&kv.Range{Key: []byte("k"), End: []byte("l"), Revision: rev, Limit: 1, KeysOnly: true})
					if err != nil || got.Count != want(rev) || !got.More {
						t.Errorf("revision %d, view at %d: %d keys, error %v, want %d keys", rev, v.Revision(), got.Count, err, want(rev))
						done.Store(true)
					}
				}
				v.Close()
			}
		})
	}
	for i := range writes {
		key := fmt.Appendf(nil, "k%03d/%d", i*7%keys, i/2%50)
		change(func(tx *Tx) {
			if i%2 == 0 {
				tx.Put(key, nil, 0, 0)
				return
			}
			tx.Delete(fmt.Appendf(nil, "k%03d/%d", (i-1)*7%keys, (i-1)/2%50))
			tx.Put([]byte("k000"), nil, 0, 0)
		})
	}
	done.Store(true)
	group.Wait()
	checkStore(t, s)
}

// TestCountReadsFewKeys checks that the first keys of a long range are found without visiting the
// others.
func TestCountReadsFewKeys(t *testing.T) {
	t.Parallel()
	const keys = 100_000
	s := New(Options{})
	defer s.Close()
	for i := range keys {
		tx := s.Begin()
		tx.Put(fmt.Appendf(nil, "%06d", i), nil, 0, 0)
		tx.Commit()
	}
	v := s.View()
	defer v.Close()
	for _, c := range []struct{ from, to string }{{"0", "1"}, {"000500", "099500"}, {"05", "\x00"}, {"2", "1"}} {
		n, ok := s.count([]byte(c.from), []byte(c.to), v.Revision())
		all, err := v.Range(&kv.Range{Key: []byte(c.from), End: []byte(c.to), KeysOnly: true})
		if err != nil || !ok || n != int64(len(all.KVs)) {
			t.Errorf("range %q to %q: count %d, %t, want %d (%v)", c.from, c.to, n, ok, len(all.KVs), err)
		}
	}
}

// TestCountAtOldRevisions compares the counts of limited ranges at old revisions with the complete
// ranges. Most requests continue an earlier one.
func TestCountAtOldRevisions(t *testing.T) {
	t.Parallel()
	const seed, keys = 1, 300
	random := rand.New(rand.NewPCG(seed, 0))
	s := New(Options{})
	defer s.Close()
	bounds := [][]byte{nil, {0}, {0, 0}}
	for i := range keys {
		bounds = append(bounds, fmt.Appendf(nil, "%03d", i))
	}
	for range 2 * maxCountCorrection {
		tx, key := s.Begin(), bounds[1+random.IntN(len(bounds)-1)]
		if _, existed := tx.Delete(key); !existed {
			tx.Put(key, nil, 0, 0)
		}
		tx.Commit()
	}
	v := s.View()
	defer v.Close()
	for range 200 {
		end := [][]byte{{0}, []byte("100"), []byte("2")}[random.IntN(3)]
		rev := kv.Revision(500 + 64*random.IntN(3)) // these revisions share a slot
		for i := random.IntN(3); i < len(bounds); i += random.IntN(2 + i) {
			r := kv.Range{Key: bounds[i], End: end, Revision: rev, KeysOnly: true}
			all, err := v.Range(&r)
			if err != nil {
				t.Fatal(err)
			}
			r.Limit = 1
			if got, err := v.Range(&r); err != nil || got.Count != int64(len(all.KVs)) {
				t.Fatalf("seed %d: range %q to %q at revision %d: count %d, error %v, want %d", seed, r.Key, end, rev, got.Count, err, len(all.KVs))
			}
		}
	}
}
