package kvtest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
)

// Options configures the test suite.
type Options struct {
	// Limits are the limits of the store. Zero fields mean the defaults. The suite does
	// not test a RequestBytes above 8 MiB.
	Limits kv.Limits
	// Advance advances the cluster time of s by d. If it is nil, the suite waits in real time.
	Advance func(s kv.Store, d time.Duration)
	// Patience is the time limit per test case; 0 means one minute. Only a failing test
	// case takes this long.
	Patience time.Duration
	// Seeds is the number of random sequences, each on a new store; 0 means 8. Steps is
	// the length of each sequence; 0 means 150.
	Seeds, Steps int
	// FirstSeed is the seed of the first random sequence; 0 means 1. To repeat a failed
	// sequence, set the seed from its error message.
	FirstSeed uint64
}

// Run tests that a store behaves as package kv documents. The callback must return a new, empty
// store each time, and close it with t.Cleanup.
func Run(t *testing.T, open func(t *testing.T) kv.Store, o Options) {
	o.Limits = o.Limits.WithDefaults()
	if o.Patience == 0 {
		o.Patience = time.Minute
	}
	groups := []struct {
		name  string
		cases []testCase
	}{
		{"Range", rangeCases()},
		{"Compare", compareCases()},
		{"Txn", txnCases()},
		{"Put", putCases()},
		{"Once", onceCases()},
		{"Bad", badCases(o.Limits)},
		{"Watch", watchCases()},
		{"Lease", leaseCases()},
		{"Context", contextCases()},
		{"Concurrent", concurrentCases()},
	}
	for _, g := range groups {
		t.Run(g.name, func(t *testing.T) {
			store := open(t)
			for i, c := range g.cases {
				t.Run(c.name, func(t *testing.T) { c.run(newEnv(t, store, o, i)) })
			}
		})
	}
	t.Run("Fresh", func(t *testing.T) { runIsolated(t, open, o, freshCases()) })
	t.Run("Compact", func(t *testing.T) { runIsolated(t, open, o, compactCases()) })
	t.Run("Random", func(t *testing.T) { runRandom(t, open, o) })
}

// runIsolated runs each test case on its own store.
func runIsolated(t *testing.T, open func(t *testing.T) kv.Store, o Options, cases []testCase) {
	for i, c := range cases {
		t.Run(c.name, func(t *testing.T) { c.run(newEnv(t, open(t), o, i)) })
	}
}

type testCase struct {
	name string
	run  func(e *testEnv)
}

type testEnv struct {
	*testing.T
	store  kv.Store
	ctx    context.Context
	opts   Options
	prefix string
}

func newEnv(t *testing.T, s kv.Store, o Options, n int) *testEnv {
	ctx, cancel := context.WithTimeout(t.Context(), o.Patience)
	t.Cleanup(cancel)
	return &testEnv{T: t, store: s, ctx: ctx, opts: o, prefix: fmt.Sprintf("%02d/", n)}
}

func (e *testEnv) key(name string) []byte { return []byte(e.prefix + name) }

func (e *testEnv) allKeys() kv.Range {
	return kv.Range{Key: []byte(e.prefix), End: kv.Prefix([]byte(e.prefix))}
}

func (e *testEnv) watchAll() kv.WatchRequest {
	r := e.allKeys()
	return kv.WatchRequest{Key: r.Key, End: r.End}
}

func (e *testEnv) put(name, value string, opts ...kv.PutOption) kv.PutResult {
	e.Helper()
	res, err := kv.Put(e.ctx, e.store, e.key(name), value, opts...)
	if err != nil {
		e.Fatalf("put %s: %v", name, err)
	}
	return res
}

// puts writes keys with their name as value.
func (e *testEnv) puts(names ...string) {
	e.Helper()
	for _, name := range names {
		e.put(name, name)
	}
}

func (e *testEnv) get(name string) kv.KeyValue {
	e.Helper()
	k, err := kv.Get(e.ctx, e.store, e.key(name), kv.Strong)
	if err != nil {
		e.Fatalf("get %s: %v", name, err)
	}
	return k
}

func (e *testEnv) wantNoKey(name string) {
	e.Helper()
	if k, err := kv.Get(e.ctx, e.store, e.key(name), kv.Strong); err == nil {
		e.Errorf("key %s exists: %s", name, renderKey(k))
	} else {
		e.wantError(err, kv.ErrKeyNotFound)
	}
}

func (e *testEnv) delete(name string) kv.DeleteResult {
	e.Helper()
	res, err := kv.Delete(e.ctx, e.store, e.key(name))
	if err != nil {
		e.Fatalf("delete %s: %v", name, err)
	}
	return res
}

func (e *testEnv) read(r kv.Range) kv.RangeResult {
	e.Helper()
	res, err := e.store.Range(e.ctx, r)
	if err != nil {
		e.Fatalf("range %s: %v", renderRange(&r), err)
	}
	return res
}

func (e *testEnv) txn(t kv.Txn) kv.TxnResult {
	e.Helper()
	res, err := e.store.Txn(e.ctx, t)
	if err != nil {
		e.Fatalf("txn %s: %v", renderTxn(&t), err)
	}
	return res
}

func (e *testEnv) grant(ttl time.Duration) kv.LeaseID {
	e.Helper()
	res, err := e.store.Grant(e.ctx, kv.Grant{TTL: ttl})
	if err != nil {
		e.Fatalf("grant %v: %v", ttl, err)
	}
	return res.ID
}

func (e *testEnv) revision() kv.Revision {
	e.Helper()
	return e.read(kv.Range{Key: e.key("revision"), CountOnly: true}).Revision
}

func (e *testEnv) keepsRevision(f func()) {
	e.Helper()
	before := e.revision()
	f()
	if after := e.revision(); after != before {
		e.Errorf("the revision of the store changed from %d to %d, want no change", before, after)
	}
}

func (e *testEnv) wantError(err error, want *kv.Error) {
	e.Helper()
	if !isError(err, want) {
		e.Errorf("got error %v (code %v), want %v (code %v)", err, kv.CodeOf(err), want, want.Code)
	}
}

// rejects asserts that a transaction fails with the given error and leaves the store unchanged.
func (e *testEnv) rejects(want *kv.Error, t kv.Txn) {
	e.Helper()
	e.keepsRevision(func() {
		e.Helper()
		if _, err := e.store.Txn(e.ctx, t); !isError(err, want) {
			e.Errorf("%s: got error %v (code %v), want %v (code %v)", renderTxn(&t), err, kv.CodeOf(err), want, want.Code)
		}
	})
}

func (e *testEnv) equal(what string, got, want any) {
	e.Helper()
	if got != want {
		e.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func (e *testEnv) names(res kv.RangeResult) string { return e.join(res.KVs) }

func (e *testEnv) join(keys []kv.KeyValue) string {
	var out string
	for i, k := range keys {
		if i > 0 {
			out += " "
		}
		out += string(k.Key[min(len(e.prefix), len(k.Key)):])
	}
	return out
}

func (e *testEnv) advance(d time.Duration) {
	if e.opts.Advance != nil {
		e.opts.Advance(e.store, d)
	}
}

// eventually waits until f returns true.
func (e *testEnv) eventually(what string, f func() bool) {
	e.Helper()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for !f() {
		select {
		case <-e.ctx.Done():
			e.Fatalf("timeout while waiting for this condition: %s", what)
		case <-tick.C:
		}
	}
}
