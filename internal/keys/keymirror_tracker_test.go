package keys_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/keys/digest"
	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

// lagging is a store that counts the keys that it returns, and whose watch of the prefix b/ is
// slow.
type lagging struct {
	*kvtest.Model
	lag      time.Duration // of each batch
	keysRead atomic.Int64
	// digests, unless it is nil, makes each watch behave as if it had just reconnected.
	digests digest.Source
}

func (s *lagging) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	res, err := s.Model.Range(ctx, r)
	s.keysRead.Add(int64(len(res.KVs)))
	return res, err
}

func (s *lagging) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	return func(yield func(kv.WatchBatch, error) bool) {
		if s.digests != nil {
			if err := retry.Resumed(ctx, s.digests); err != nil {
				yield(kv.WatchBatch{}, err)
				return
			}
		}
		for b, err := range s.Model.Watch(ctx, w) {
			if string(w.Key) == "b/" && !retry.Sleep(ctx, s.lag) {
				return
			}
			if !yield(b, err) {
				return
			}
		}
	}
}

// putBoth writes the same number to a/n and b/n, at one revision.
func putBoth(t *testing.T, s kv.KV, n int) kv.Revision {
	value := fmt.Append(nil, n)
	ops := []kv.Op{{Kind: kv.OpPut, Key: []byte("a/n"), Value: value}, {Kind: kv.OpPut, Key: []byte("b/n"), Value: value}}
	res, err := s.Txn(t.Context(), kv.Txn{Success: ops})
	if err != nil {
		t.Error(err)
	}
	return res.Revision
}

// expectLatest reads both prefixes. Their keys must be those of one revision, which is not older
// than the call.
func expectLatest(t *testing.T, s *lagging, keys *keymirror.Tracker) {
	t.Helper()
	ctx := t.Context()
	before, _ := s.Model.Range(ctx, kv.Range{Key: []byte("a/n")})
	err := keys.Read(ctx, func(snapshot *keymirror.Snapshot) error {
		a, errA := snapshot.Prefix(ctx, "a/")
		b, errB := snapshot.Prefix(ctx, "b/")
		stored, errStored := s.Model.Range(ctx, kv.Range{Key: []byte("a/n"), Revision: snapshot.Revision()})
		if err := errors.Join(errA, errB, errStored); err != nil {
			return err
		}
		want := string(stored.KVs[0].Value)
		if string(a[0].Value) != want || string(b[0].Value) != want || snapshot.Revision() < before.Revision {
			return fmt.Errorf("got %s and %s at revision %d, want %s and at least revision %d",
				a[0].Value, b[0].Value, snapshot.Revision(), want, before.Revision)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}

// One copy runs ahead while the other one catches up.
func TestTrackerAlignsItsCopies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &lagging{Model: kvtest.NewModel(kv.Limits{}), lag: 15 * time.Millisecond}
		putBoth(t, s, 0)
		keys := keymirror.NewTracker(s)
		defer keys.Close()
		expectLatest(t, s, keys)
		var writing sync.WaitGroup
		defer writing.Wait()
		writing.Go(func() {
			for n := range 100 {
				putBoth(t, s, n)
				time.Sleep(10 * time.Millisecond)
				put(t, s, "", "other")
			}
		})
		for range 20 {
			time.Sleep(33 * time.Millisecond)
			expectLatest(t, s, keys)
		}
		if got := s.keysRead.Load(); got != 2 {
			t.Errorf("the store has returned %d keys, want only the 2 of the first read", got)
		}
	})
}

func TestTrackerReadsTheStoreIfAWatchHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &lagging{Model: kvtest.NewModel(kv.Limits{}), lag: time.Hour}
		putBoth(t, s, 0)
		keys := keymirror.NewTracker(s)
		defer keys.Close()
		expectLatest(t, s, keys)
		putBoth(t, s, 1)
		began := time.Now()
		expectLatest(t, s, keys)
		if waited := time.Since(began); waited > 5*time.Second {
			t.Errorf("the read has taken %v, want at most 5s", waited)
		}
	})
}

func TestTrackerAfterCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &lagging{Model: kvtest.NewModel(kv.Limits{}), lag: time.Second}
		putBoth(t, s, 0)
		keys := keymirror.NewTracker(s)
		defer keys.Close()
		expectLatest(t, s, keys)
		for n := range 5 {
			putBoth(t, s, n)
		}
		if _, err := s.Compact(t.Context(), putBoth(t, s, 5)); err != nil {
			t.Fatal(err)
		}
		expectLatest(t, s, keys)
		time.Sleep(time.Minute)
		before := s.keysRead.Load()
		putBoth(t, s, 6)
		expectLatest(t, s, keys)
		if got := s.keysRead.Load() - before; got != 0 {
			t.Errorf("the store has returned %d keys, want none after the copies have recovered", got)
		}
	})
}

func TestOnlyProofSavesTheDownload(t *testing.T) {
	type pageOf func(both []kv.KeyValue) (digest.Page, error)
	hash := func(keys []kv.KeyValue, more bool) (digest.Page, error) {
		sum := digest.OfAll(len(keys), func(i int) digest.Sum { return digest.Of(&keys[i], digest.WholeKeys) })
		return digest.Page{Sum: sum, Keys: int64(len(keys)), More: more}, nil
	}
	for name, page := range map[string]pageOf{
		"proof":       func(both []kv.KeyValue) (digest.Page, error) { return hash(both, false) },
		"old member":  func([]kv.KeyValue) (digest.Page, error) { return digest.Page{}, kv.ErrUnsupported },
		"missing key": func(both []kv.KeyValue) (digest.Page, error) { return hash(both[:1], false) },
		"further key": func(both []kv.KeyValue) (digest.Page, error) { return hash(append(both, both[0]), false) },
		"empty pages": func([]kv.KeyValue) (digest.Page, error) { return hash(nil, true) },
		"other lease": func(both []kv.KeyValue) (digest.Page, error) {
			both[1].Lease++
			return hash(both, false)
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &lagging{Model: kvtest.NewModel(kv.Limits{})}
			put(t, s, "1", "a/1", "a/2")
			s.digests = func(ctx context.Context, _ digest.Request) (digest.Page, error) {
				both, _ := s.Model.Range(ctx, kv.Range{Key: []byte("a/"), End: []byte("a0")})
				return page(both.KVs)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			for _, err := range keymirror.Views(ctx, s, "a/", keymirror.Prefix("a/", kv.Strong)) {
				if err != nil {
					t.Fatal(err)
				}
			}
			if downloaded := s.keysRead.Load() > 2; downloaded != (name != "proof") {
				t.Errorf("%s: the follower has downloaded the keys: %t", name, downloaded)
			}
		})
	}
}

// The hashes are part of the API. The expected values follow from api/extensions.md.
func TestDigestEncoding(t *testing.T) {
	k := &kv.KeyValue{Key: []byte("key"), Value: []byte("value"), CreateRevision: 2, ModRevision: 3, Version: 9, Lease: 4}
	for scope, want := range map[digest.Scope]string{
		digest.WholeKeys:  "cdc492b1fcdb1a1fbd3371b63e5be15de28686806ce023cc5a0f3bf776cb307c",
		digest.OnlyValues: "ebd6efe0e3599e8875a7b46aa13b1d3e4885db1c5132be65f85c2ff9d17e50e5",
	} {
		if got := fmt.Sprintf("%x", digest.OfAll(1, func(int) digest.Sum { return digest.Of(k, scope) })); got != want {
			t.Errorf("scope %d: got %s, want %s", scope, got, want)
		}
	}
}
