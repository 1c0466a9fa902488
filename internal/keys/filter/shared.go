package filter

import (
	"context"
	"hash/maphash"
	"runtime"
	"sync"
	"weak"

	"golang.org/x/sync/semaphore"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

// Set lets watches with the same expression share one [Filter], so that each change is evaluated only once. The zero value is an empty
// set. A Set is safe for concurrent use.
type Set struct {
	mu      sync.Mutex
	filters map[string]weak.Pointer[Filter]
	// This semaphore limits the memory for decoding JSON values. Together, the watch filters of a Set decode at most maxJSON bytes at a
	// time.
	decoding *semaphore.Weighted
}

// CompileFor compiles the filter for a request that reads or watches the given ranges. Compiling is
// costly, so it first checks that the store lets the caller of ctx read them. Of a range, it uses
// only Key, End and Level.
func (s *Set) CompileFor(ctx context.Context, store pager.Reader, expression string, ranges ...kv.Range) (*Filter, error) {
	for _, r := range ranges {
		if err := checkReadable(ctx, store, r); err != nil {
			return nil, err
		}
	}
	return s.compile(expression)
}

// checkReadable reads the first key of r from the local data. It repeats a refused read at the
// level of r, because the member may not have applied a new permission yet.
func checkReadable(ctx context.Context, store pager.Reader, r kv.Range) error {
	probe := kv.Range{Key: r.Key, End: r.End, Level: kv.Eventual, Limit: 1, KeysOnly: true, NoCount: true}
	_, err := store.Range(ctx, probe)
	if err != nil && r.Level != kv.Eventual {
		probe.Level = r.Level
		_, err = store.Range(ctx, probe)
	}
	return err
}

// compile is like [Compile], but returns the same filter for an expression while it is in use.
func (s *Set) compile(expression string) (*Filter, error) {
	s.mu.Lock()
	f := s.share(expression)
	s.mu.Unlock()
	if f != nil {
		return f, nil
	}
	f, err := Compile(expression) // without the mutex, so that a slow expression delays no other caller
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if other := s.share(expression); other != nil {
		return other, nil
	}
	if s.filters == nil {
		s.filters, s.decoding = map[string]weak.Pointer[Filter]{}, semaphore.NewWeighted(maxJSON)
	}
	f.decoding = s.decoding
	s.filters[expression] = weak.Make(f)
	runtime.AddCleanup(f, s.remove, expression)
	return f, nil
}

// share looks up the filter for an expression, enables its cache of results, and returns it. It returns nil if no such filter is in use.
// The caller holds s.mu.
func (s *Set) share(expression string) *Filter {
	f := s.filters[expression].Value()
	if f != nil && f.results.Load() == nil {
		f.results.Store(&results{seed: maphash.MakeSeed()})
	}
	return f
}

// remove removes a filter that is no longer in use.
func (s *Set) remove(expression string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.filters[expression].Value() == nil { // otherwise a new filter has the same expression
		delete(s.filters, expression)
	}
}

// results caches the latest results of a filter, by key and modification revision.
type results struct {
	seed  maphash.Seed
	slots [1024]result
}

type result struct {
	mu       sync.Mutex // also held during the evaluation, so that other watches wait for the result
	revision kv.Revision
	key      string
	match    bool
}

// matchShared is like [Filter.MatchContext], but uses a cached result for the same key and revision.
func (f *Filter) matchShared(ctx context.Context, k *kv.KeyValue) bool {
	all := f.results.Load()
	if all == nil {
		match, _ := f.MatchContext(ctx, k)
		return match
	}
	r := &all.slots[(maphash.Bytes(all.seed, k.Key)+uint64(k.ModRevision))%uint64(len(all.slots))]
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.revision != k.ModRevision || r.key != string(k.Key) {
		match, err := f.MatchContext(ctx, k)
		if err != nil && ctx.Err() != nil { // the result is not valid for other watches
			return false
		}
		r.match, r.revision, r.key = match, k.ModRevision, string(k.Key)
	}
	return r.match
}
