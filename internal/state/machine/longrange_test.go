package machine

import (
	"bytes"
	"cmp"
	"fmt"
	"runtime"
	"slices"
	"testing"

	"github.com/concord-kv/concord/kv"
)

func TestLongRanges(t *testing.T) {
	const keys = 100_000
	s := new(Options).newStore(0)
	defer s.Close()
	tx := s.Begin()
	for i := range keys {
		tx.Put(fmt.Appendf(nil, "k%06d", i), []byte{byte(i % 7)}, 0, 0)
	}
	tx.Commit()
	v := s.View()
	defer v.Close()
	for _, order := range []kv.Sort{{}, {Order: kv.Descending}, {By: kv.SortByValue, Order: kv.Descending}} {
		r := kv.Range{Key: []byte("k"), End: []byte("l"), Sort: order}
		all, _ := v.Range(&r)
		for _, r.Limit = range []int64{0, 10, 20_000, 40_000} {
			var reserved int64
			r.Reserve = func(n int64) error { reserved += n; return nil }
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			got, err := v.Range(&r)
			runtime.ReadMemStats(&after)
			want := all.KVs[:cmp.Or(r.Limit, keys)]
			same := slices.EqualFunc(got.KVs, want, func(a, b kv.KeyValue) bool { return bytes.Equal(a.Key, b.Key) })
			if err != nil || !same || got.Count != keys || got.More != (r.Limit > 0) || r.Limit != 10 && reserved != int64(len(want))*136 {
				t.Errorf("%+v: %d of %d keys, %d bytes reserved, %v", r, len(got.KVs), got.Count, reserved, err)
			}
			if used := after.TotalAlloc - before.TotalAlloc; r.Limit == 10 && used > 1<<20 {
				t.Errorf("%+v: ten keys needed %d bytes", order, used)
			}
		}
	}
}

func TestLongDelete(t *testing.T) {
	m := New(Options{})
	defer m.Close()
	var puts []kv.Op
	for i := range 5000 {
		puts = append(puts, kv.Op{Kind: kv.OpPut, Key: fmt.Appendf(nil, "k%04d", i)})
	}
	for _, ops := range [][]kv.Op{puts, {{Kind: kv.OpDelete, Key: []byte("k0001"), End: []byte("k4999")}}} {
		if err := m.ApplyOffline(EncodeTxn(nil, &kv.Txn{Success: ops})); err != nil {
			t.Fatal(err)
		}
	}
	v := m.View()
	defer v.Close()
	if res, _ := v.Range(&kv.Range{Key: []byte("k"), End: []byte("l")}); len(res.KVs) != 2 || cap(m.keysToDelete) > 2048 {
		t.Errorf("%d keys remain, and the list had room for %d", len(res.KVs), cap(m.keysToDelete))
	}
}

func TestCatchingUpStaysWithinTheLimit(t *testing.T) {
	const limit = 32 << 20
	m := New(Options{MemoryLimit: limit, Await: func(func() bool) {}})
	defer m.Close()
	put := EncodeTxn(nil, &kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: []byte("k"), Value: make([]byte, 1<<20)}}})
	for i := range 100 {
		if err := cmp.Or(m.ApplyOffline(put), m.ApplyOffline(EncodeCompact(nil, kv.Revision(i+2)))); err != nil || m.MemoryBytes() > limit*5/4 {
			t.Fatalf("%d MiB after %d writes: %v", m.MemoryBytes()>>20, i, err)
		}
	}
}
