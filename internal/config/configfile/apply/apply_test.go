package apply

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

// request returns a request for lines of the form KEY=VALUE, separated by spaces.
func request(lines string) Request {
	r := Request{Prefix: "app/", Name: "test"}
	for _, line := range strings.Fields(lines) {
		key, value, _ := strings.Cut(line, "=")
		r.Entries = append(r.Entries, configfile.Entry{Key: key, Value: []byte(value), Source: key})
	}
	return r
}

// changes returns the changes as KEY:OLD>NEW, separated by spaces.
func changes(p *Plan) string {
	var out []string
	for _, c := range p.Changes {
		out = append(out, fmt.Sprintf("%s:%s>%s", strings.TrimPrefix(c.Key, "app/"), c.Old, c.New))
	}
	return strings.Join(out, " ")
}

func apply(t *testing.T, s kv.KV, lines string, prune bool) *Plan {
	t.Helper()
	r := request(lines)
	r.Prune = prune
	p, err := New(t.Context(), s, r)
	if err != nil {
		t.Fatal(err)
	}
	if len(p.Changes) > 0 {
		if _, err := p.Commit(t.Context(), s); err != nil {
			t.Fatal(err)
		}
	}
	return p
}

func put(t *testing.T, s kv.KV, key, value string) {
	t.Helper()
	if _, err := kv.Put(t.Context(), s, key, value); err != nil {
		t.Fatal(err)
	}
}

func TestApply(t *testing.T) {
	store := kvtest.NewModel(kv.Limits{})
	put(t, store, "app/other", "x")
	put(t, store, "app/b", "old")
	for _, step := range []struct {
		lines, want string
		prune       bool
		before      func()
		retained    int
	}{
		{lines: "a=1 b=2 c=3 d=4", want: "a:>1 b:old>2 c:>3 d:>4"},
		{lines: "a=1 b=2 c=3 d=4", want: ""},
		{lines: "a=1 c=5", want: "c:3>5"}, // without --prune, no key is deleted
		// Another client has changed d, and b existed before the first apply.
		{lines: "c=5", prune: true, want: "a:1>", retained: 1, before: func() { put(t, store, "app/d", "9") }},
		// The configuration has created and changed c.
		{lines: "e=", prune: true, want: "e:> c:5>", retained: 1},
		// Another client has deleted and created e.
		{lines: "f=1", prune: true, want: "f:>1", retained: 2, before: func() {
			if _, err := kv.Delete(t.Context(), store, "app/e"); err != nil {
				t.Fatal(err)
			}
			put(t, store, "app/e", "")
		}},
	} {
		if step.before != nil {
			step.before()
		}
		before, _ := store.Range(t.Context(), kv.Range{Key: []byte("x")})
		p := apply(t, store, step.lines, step.prune)
		if got := changes(p); got != step.want || len(p.Retained) != step.retained {
			t.Errorf("%s: got %q, retained %q; want %q and %d retained keys", step.lines, got, p.Retained, step.want, step.retained)
		}
		after, _ := store.Range(t.Context(), kv.Range{Key: []byte("x")})
		if want := min(1, len(p.Changes)); int(after.Revision-before.Revision) != want {
			t.Errorf("%s: %d new revisions, want %d", step.lines, after.Revision-before.Revision, want)
		}
	}
}

func TestCommitDetectsConflicts(t *testing.T) {
	store := kvtest.NewModel(kv.Limits{})
	apply(t, store, "a=1 b=1", false)
	for name, change := range map[string]func(){
		"a changed key": func() { put(t, store, "app/a", "5") },
		"a new key":     func() { put(t, store, "app/c", "5") },
		"a second apply with the same name": func() {
			r := request("z=1")
			p, err := New(t.Context(), store, r)
			if err == nil {
				_, err = p.Commit(t.Context(), store)
			}
			if err != nil {
				t.Fatal(err)
			}
		},
	} {
		p, err := New(t.Context(), store, request("a=2 b=1 c="+strings.ReplaceAll(name, " ", "-")))
		if err != nil {
			t.Fatal(err)
		}
		change()
		_, err = p.Commit(t.Context(), store)
		if !errors.Is(err, ErrConflict) {
			t.Errorf("%s: got %v, want ErrConflict", name, err)
		}
		if code := kv.CodeOf(err); code != kv.FailedPrecondition {
			t.Errorf("%s: got the code %v, want FailedPrecondition, which gives the exit code 4", name, code)
		}
	}
}

func TestDependence(t *testing.T) {
	for _, c := range []struct {
		change kv.Op
		values bool
		want   error
	}{
		{kv.Op{Kind: kv.OpPut, Key: []byte("app/new")}, false, ErrOutdated},
		{kv.Op{Kind: kv.OpDelete, Key: []byte("app/a")}, false, ErrOutdated},
		{kv.Op{Kind: kv.OpPut, Key: []byte("app/a")}, true, ErrOutdated},
		{kv.Op{Kind: kv.OpPut, Key: []byte("app/a")}, false, nil},
		{kv.Op{Kind: kv.OpPut, Key: []byte("other")}, true, nil},
	} {
		store := kvtest.NewModel(kv.Limits{})
		put(t, store, "app/a", "1")
		p, err := New(t.Context(), store, request("x=1"))
		if err != nil {
			t.Fatal(err)
		}
		p.DependOn("app/", slices.Values([]string{"a", "x"}), c.values)
		if _, err := store.Txn(t.Context(), kv.Txn{Success: []kv.Op{c.change}}); err != nil {
			t.Fatal(err)
		}
		if _, err := p.Commit(t.Context(), store); !errors.Is(err, c.want) {
			t.Errorf("change of %s, with values: %v: got %v, want %v", c.change.Key, c.values, err, c.want)
		}
	}
}

func TestReservedKeys(t *testing.T) {
	r := request("_concord/x=1")
	r.Prefix = ""
	if _, err := New(t.Context(), kvtest.NewModel(kv.Limits{}), r); kv.CodeOf(err) != kv.InvalidArgument || err == nil {
		t.Errorf("got %v, want an error about a reserved key", err)
	}
}

// deniedStore rejects reads of the record.
type deniedStore struct{ *kvtest.Model }

func (s deniedStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if strings.HasPrefix(string(r.Key), kv.ReservedPrefix) {
		return kv.RangeResult{}, kv.Errorf(kv.PermissionDenied, "permission denied")
	}
	return s.Model.Range(ctx, r)
}

// A user without permission for the reserved keys can apply a configuration, but not prune.
func TestApplyWithoutPermissionForTheRecord(t *testing.T) {
	store := deniedStore{kvtest.NewModel(kv.Limits{})}
	if p := apply(t, store, "a=1", false); !p.NoRecord || len(p.Changes) != 1 {
		t.Errorf("got %+v, want one change without a record", p)
	}
	r := request("a=1")
	r.Prune = true
	if _, err := New(t.Context(), store, r); kv.CodeOf(err) != kv.PermissionDenied || err == nil {
		t.Errorf("prune: got %v, want PermissionDenied", err)
	}
}

// fullStore rejects transactions that write a key.
type fullStore struct{ kv.KV }

func (s fullStore) Txn(ctx context.Context, txn kv.Txn) (kv.TxnResult, error) {
	for _, op := range txn.Success {
		if op.Kind == kv.OpPut {
			return kv.TxnResult{}, kv.ErrNoMemory
		}
	}
	return s.KV.Txn(ctx, txn)
}

func TestPruneAtTheMemoryLimit(t *testing.T) {
	store := kvtest.NewModel(kv.Limits{})
	apply(t, store, "a=1 b=2 c=3", false)
	r := request("a=2")
	r.Prune = true
	p, err := New(t.Context(), store, r)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := p.Commit(t.Context(), fullStore{store}); !errors.Is(err, kv.ErrNoMemory) {
		t.Fatalf("a plan with a write: got %v, want ErrNoMemory", err)
	}
	if got := changes(apply(t, fullStore{store}, "a=1", true)); got != "b:2> c:3>" {
		t.Fatalf("got changes %q, want the deletion of b and c", got)
	}
	put(t, store, "app/b", "of another client")
	if got := changes(apply(t, store, "d=4", true)); got != "d:>4 a:1>" {
		t.Errorf("got changes %q, want only those of d and a", got)
	}
}

func TestRolloutDependsOnUnchangedKeys(t *testing.T) {
	store := kvtest.NewModel(kv.Limits{})
	apply(t, store, "port=22", false)
	p := apply(t, store, "port=22 user=new", false)
	if err := p.StillCurrent(t.Context(), store, 3); err != nil || !p.AwaitsJudgement(&kv.ConfigReader{Prefixes: []string{"app/"}, Revision: 1}) {
		t.Errorf("the plan ignores the previous change, or fails: %v", err)
	}
	put(t, store, "app/port", "8080")
	if p.StillCurrent(t.Context(), store, 3) == nil {
		t.Error("the plan has not noticed the undo of the previous change")
	}
}

// Two runs of one configuration overlap. The keys existed before the first apply, as after an
// import.
func TestConcurrentAppliesDoNotMix(t *testing.T) {
	ctx, store := t.Context(), kvtest.NewModel(kv.Limits{})
	put(t, store, "app/host", "db1")
	put(t, store, "app/port", "5432")
	apply(t, store, "host=db1 port=5432", false)
	first, _ := New(ctx, store, request("host=db2 port=5432"))
	second, _ := New(ctx, store, request("host=db1 port=6432"))
	_, err1 := first.Commit(ctx, store)
	_, err2 := second.Commit(ctx, store)
	got, _ := kv.GetKeys(ctx, store, 0, "app/host", "app/port")
	if err1 == nil && err2 == nil {
		t.Fatalf("both runs succeed, and the result is in neither file: %s:%s", got.KVs[0].Value, got.KVs[1].Value)
	}
}

func TestUnchangedKeysAreCompared(t *testing.T) {
	for ops, want := range map[int]error{100: ErrOutdated, 3: nil} {
		store := kvtest.NewModel(kv.Limits{Ops: ops})
		put(t, store, "app/a", "1")
		put(t, store, "app/b", "1")
		p, err := New(t.Context(), store, request("a=1 b=1 c=1"))
		if err != nil {
			t.Fatal(err)
		}
		put(t, store, "app/a", "2")
		if _, err := p.Commit(t.Context(), store); !errors.Is(err, want) {
			t.Errorf("with a limit of %d operations: got %v, want %v", ops, err, want)
		}
	}
}
