package filter

import (
	"hash/maphash"
	"runtime"
	"sync"
	"weak"

	"golang.org/x/sync/semaphore"

	"github.com/concord-kv/concord/kv"
)

// Set compiles and shares filters. Watches with equal expressions use one [Filter], which evaluates
// each revision of a key only once. To limit memory, all filters of a Set together decode at most
// maxJSON bytes at a time. The zero value is an empty set. A Set is safe for concurrent use.
type Set struct {
	mu       sync.Mutex
	filters  map[string]weak.Pointer[Filter]
	decoding *semaphore.Weighted
}

// Compile is like the function [Compile]. However, if s has already compiled this expression and
// that filter is still in use, Compile returns the same filter.
func (s *Set) Compile(expression string) (*Filter, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if f := s.filters[expression].Value(); f != nil {
		if f.results.Load() == nil {
			f.results.Store(&results{seed: maphash.MakeSeed()})
		}
		return f, nil
	}
	f, err := Compile(expression)
	if err != nil {
		return nil, err
	}
	if s.filters == nil {
		s.filters, s.decoding = map[string]weak.Pointer[Filter]{}, semaphore.NewWeighted(maxJSON)
	}
	f.decoding = s.decoding
	s.filters[expression] = weak.Make(f)
	runtime.AddCleanup(f, s.remove, expression)
	return f, nil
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

// matchShared is like [Filter.Match], but uses a cached result for the same key and revision.
func (f *Filter) matchShared(k *kv.KeyValue) bool {
	all := f.results.Load()
	if all == nil {
		match, _ := f.Match(k)
		return match
	}
	r := &all.slots[(maphash.Bytes(all.seed, k.Key)+uint64(k.ModRevision))%uint64(len(all.slots))]
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.revision != k.ModRevision || r.key != string(k.Key) {
		r.match, _ = f.Match(k)
		r.revision, r.key = k.ModRevision, string(k.Key)
	}
	return r.match
}
