package keys_test

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

// faulty is a store whose reads and watches a test can replace.
type faulty struct {
	*kvtest.Model
	reads int
	// read returns the store for a read, or an error. If it is nil, Model serves all reads.
	read func(kv.Range) (kv.KV, error)
	// watchErrors end the next watches at once.
	watchErrors []error
}

func (s *faulty) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	s.reads++
	if s.read == nil {
		return s.Model.Range(ctx, r)
	}
	from, err := s.read(r)
	if err != nil {
		return kv.RangeResult{}, err
	}
	return from.Range(ctx, r)
}

func (s *faulty) Watch(ctx context.Context, w kv.WatchRequest) iter.Seq2[kv.WatchBatch, error] {
	if len(s.watchErrors) == 0 {
		return s.Model.Watch(ctx, w)
	}
	err := s.watchErrors[0]
	s.watchErrors = s.watchErrors[1:]
	return func(yield func(kv.WatchBatch, error) bool) { yield(kv.WatchBatch{}, err) }
}

func put(t *testing.T, s kv.KV, value string, keys ...string) {
	t.Helper()
	for _, key := range keys {
		if _, err := kv.Put(t.Context(), s, key, value); err != nil {
			t.Fatal(err)
		}
	}
}

// withViews calls test in virtual time. The store contains a=1, and the first view has been read.
// expect checks how many keys the next view has changed, and the value of a.
func withViews(t *testing.T, level kv.ReadLevel, test func(t *testing.T, s *faulty, expect func(changed int, a string))) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		s := &faulty{Model: kvtest.NewModel(kv.Limits{})}
		put(t, s, "1", "p/a", "other")
		next, stop := iter.Pull2(keymirror.Views(ctx, s, "p/", keymirror.Prefix("p/", level)))
		defer stop()
		expect := func(changed int, a string) {
			t.Helper()
			if v, err, _ := next(); v == nil || len(v.Changed) != changed || string(v.Keys["a"].Value) != a {
				t.Fatalf("got %v and %v, want %d changes and a=%s", v, err, changed, a)
			}
		}
		expect(1, "1")
		test(t, s, expect)
	})
}

func TestResumesWithoutListing(t *testing.T) {
	withViews(t, kv.Strong, func(t *testing.T, s *faulty, expect func(int, string)) {
		s.watchErrors = []error{kv.ErrNoLeader, kv.ErrSlowReader}
		put(t, s, "2", "p/a")
		put(t, s, "3", "p/a")
		expect(1, "2")
		expect(1, "3")
		if s.reads != 1 {
			t.Errorf("got %d reads, want only the first listing", s.reads)
		}
	})
}

func TestListsWhileWatchesAreRefused(t *testing.T) {
	withViews(t, kv.Strong, func(t *testing.T, s *faulty, expect func(int, string)) {
		s.watchErrors = slices.Repeat([]error{kv.ErrTooManyWatches}, 1000)
		put(t, s, "2", "p/a")
		expect(1, "2")
	})
}

func TestIncompleteListingIsNotShown(t *testing.T) {
	withViews(t, kv.Strong, func(t *testing.T, s *faulty, expect func(int, string)) {
		put(t, s, "2", "p/a")
		for i := range 150 {
			put(t, s, "", fmt.Sprint("p/k", i))
		}
		s.watchErrors = []error{kv.ErrCompacted}
		s.read = func(r kv.Range) (kv.KV, error) {
			if r.Revision == 0 {
				return s.Model, nil
			}
			s.read = nil
			return nil, kv.ErrNoLeader
		}
		expect(151, "2")
	})
}

func TestLaggingMemberIsIgnored(t *testing.T) {
	withViews(t, kv.Eventual, func(t *testing.T, s *faulty, expect func(int, string)) {
		put(t, s, "2", "p/a")
		s.watchErrors = []error{kv.ErrCompacted}
		s.read = func(r kv.Range) (kv.KV, error) {
			if r.Level == kv.Eventual && s.reads < 6 {
				return kvtest.NewModel(kv.Limits{}), nil
			}
			return s.Model, nil
		}
		expect(1, "2")
	})
}

// The cluster is replaced between the listing and the start of the watch.
func TestReplacedBeforeWatch(t *testing.T) {
	for _, level := range []kv.ReadLevel{kv.Strong, kv.Eventual} {
		withViews(t, level, func(t *testing.T, s *faulty, expect func(int, string)) {
			s.Model = kvtest.NewModel(kv.Limits{})
			put(t, s, "new", "p/a")
			expect(1, "new")
		})
	}
}
