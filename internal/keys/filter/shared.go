package filter

import (
	"context"
	"errors"
	"hash/maphash"
	"net"
	"runtime"
	"sync"
	"weak"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/kv"
)

// Set lets watches with the same expression share its results, so that each change is evaluated
// only once. The zero value is an empty set. A Set is safe for concurrent use.
type Set struct {
	mu      sync.Mutex
	filters map[string]weak.Pointer[program]
	turns   *turns
}

// CompileFor compiles the filter for a request that reads or watches the given ranges. Compiling is
// costly, so it first checks that the store lets the caller of ctx read them. Of a range, it uses
// only Key, End and Level. The network address from identifies a caller without a name.
func (s *Set) CompileFor(ctx context.Context, store pager.Reader, from, expression string, ranges ...kv.Range) (*Filter, error) {
	for _, r := range ranges {
		if err := checkReadable(ctx, store, r); err != nil {
			return nil, err
		}
	}
	return s.compile(ctx, callerName(ctx, from), expression)
}

func callerName(ctx context.Context, from string) string {
	if c := kv.CallerOf(ctx); c != nil && c.User != "" {
		return "user " + c.User
	}
	if host, _, err := net.SplitHostPort(from); err == nil {
		return host
	}
	return from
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

// compile is like [Compile], but reuses the program of an expression while it is in use.
func (s *Set) compile(ctx context.Context, caller, expression string) (*Filter, error) {
	f := s.newFilter(caller, expression)
	if f.program != nil {
		return f, nil
	}
	err := f.turns.run(ctx, caller, compileSize, func() error {
		compiled, err := Compile(expression)
		if err == nil {
			f.program = s.add(compiled.program)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return f, nil
}

// newFilter returns a filter whose program is nil unless the expression is in use.
func (s *Set) newFilter(caller, expression string) *Filter {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.filters == nil {
		s.filters, s.turns = map[string]weak.Pointer[program]{}, newTurns()
	}
	return &Filter{program: s.share(expression), turns: s.turns, caller: caller}
}

// add returns p, or an equal program that was added meanwhile.
func (s *Set) add(p *program) *program {
	s.mu.Lock()
	defer s.mu.Unlock()
	if other := s.share(p.source); other != nil {
		return other
	}
	s.filters[p.source] = weak.Make(p)
	runtime.AddCleanup(p, s.remove, p.source)
	return p
}

// share looks up the filter for an expression, enables its cache of results, and returns it. It
// returns nil if no such filter is in use. The caller holds s.mu.
func (s *Set) share(expression string) *program {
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
	outcome  outcome
}

// matchShared is like [Filter.MatchContext], but uses a cached result for the same key and
// revision. After an error, the key does not match. The caller checks whether ctx has ended.
func (f *Filter) matchShared(ctx context.Context, k *kv.KeyValue) outcome {
	out, _ := f.schedule(ctx, k, func(hasTurn bool) (outcome, error) { return f.evaluateOnce(k, hasTurn) })
	return out
}

func (f *Filter) evaluateOnce(k *kv.KeyValue, hasTurn bool) (outcome, error) {
	all := f.results.Load()
	if all == nil {
		return f.evaluate(k, nil, hasTurn)
	}
	r := &all.slots[(maphash.Bytes(all.seed, k.Key)+uint64(k.ModRevision))%uint64(len(all.slots))]
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.revision != k.ModRevision || r.key != string(k.Key) {
		out, err := f.evaluate(k, nil, hasTurn)
		if errors.Is(err, errNeedsTurn) {
			return out, err
		}
		r.outcome, r.revision, r.key = out, k.ModRevision, string(k.Key)
	}
	return r.outcome, nil
}
