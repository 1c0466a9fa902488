package etcdfile

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/bbolt"
)

// bbolt must accept the pages, find each record, and be able to change and delete all records.
func TestPages(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for _, count := range []int{0, 1, 2, 3, 201, 203, 25_000} {
		path := filepath.Join(t.TempDir(), "db")
		f, err := os.Create(path)
		if err != nil {
			t.Fatal(err)
		}
		pages := newPageWriter(f)
		b := &bucketWriter{pages: pages}
		key := func(i int) []byte { return fmt.Appendf(nil, "%08d", i) }
		values := make([][]byte, count)
		for i := range values {
			size := 1500 + r.IntN(500) // two records per leaf
			if i%500 == 2 {
				size = []int{0, pageSize, 3 * largeLeaf}[r.IntN(3)]
			}
			values[i] = bytes.Repeat([]byte{byte(i)}, size)
			if err := b.add(key(i), values[i]); err != nil {
				t.Fatal(err)
			}
		}
		if err := b.add(nil, nil); err != errOrder {
			t.Errorf("a key in the wrong order returns %v, want %v", err, errOrder)
		}
		if err := pages.finish([]element{{key: []byte("b"), value: b.finish()}}); err != nil || f.Close() != nil {
			t.Fatal(err)
		}
		db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true})
		if err != nil {
			t.Fatal(err)
		}
		check := func(tx *bbolt.Tx) error { return <-tx.Check() }
		for step, err := range []error{
			db.View(check),
			db.Update(func(tx *bbolt.Tx) error {
				bucket := tx.Bucket([]byte("b"))
				if n := bucket.Stats().KeyN; n != count {
					return fmt.Errorf("the bucket has %d records", n)
				}
				for _, i := range r.Perm(count) {
					if got := bucket.Get(key(i)); !bytes.Equal(got, values[i]) {
						return fmt.Errorf("record %d has %d bytes, want %d", i, len(got), len(values[i]))
					}
					if err := bucket.Delete(key(i)); err != nil {
						return err
					}
				}
				return bucket.Put(key(count), []byte("new"))
			}),
			db.View(check),
			db.Close(),
		} {
			if err != nil {
				t.Errorf("%d records, step %d: %v", count, step, err)
			}
		}
	}
}
