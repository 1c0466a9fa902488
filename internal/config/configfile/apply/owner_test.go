package apply

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/layout/applyrecord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

// pruning applies a step of the form "NAME PREFIX KEY=VALUE..." with Prune. The prefix - is empty.
func pruning(t *testing.T, s kv.KV, step string) *Plan {
	t.Helper()
	parts := strings.SplitN(step, " ", 3)
	r := request(parts[2])
	r.Name, r.Prefix, r.Prune = parts[0], strings.TrimPrefix(parts[1], "-"), true
	p, err := New(t.Context(), s, r)
	if err == nil && !p.Empty() {
		_, err = p.Commit(t.Context(), s)
	}
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func keysOf(t *testing.T, s kv.KV) string {
	t.Helper()
	res, err := s.Range(t.Context(), pager.Prefix(""))
	if err != nil {
		t.Fatal(err)
	}
	var keys []string
	for _, k := range res.KVs {
		if !strings.HasPrefix(string(k.Key), kv.ReservedPrefix) {
			keys = append(keys, string(k.Key))
		}
	}
	return strings.Join(keys, " ")
}

// TestPruneDeletesOnlyOwnKeys applies configurations that overlap in their name, prefix or keys.
func TestPruneDeletesOnlyOwnKeys(t *testing.T) {
	for _, c := range []struct{ name, steps, want string }{
		{"one name, two prefixes", "web prod/ a=1; web test/ a=1", "prod/a test/a"},
		{"each prefix prunes its keys", "web prod/ a=1; web test/ a=1; web prod/ b=1", "prod/b test/a"},
		{"a longer prefix", "web p/test/ a=1; web p/ a=1", "p/a p/test/a"},
		{"a shorter prefix", "web p/ a=1 test/b=1; web p/test/ c=1", "p/a p/test/b p/test/c"},
		{"no prefix", "web p/ a=1; web - b=1", "b p/a"},
		{"a key moves to another prefix", "web p/ a=1 db/k=1; web p/db/ k=1; web p/ a=1", "p/a p/db/k"},
		{"two prefixes contain a key", "web p/ db/k=1; web p/db/ k=1; web p/db/ a=1", "p/db/a p/db/k"},
		{"both prefixes drop it", "web p/ db/k=1; web p/db/ k=1; web p/db/ a=1; web p/ b=1", "p/b p/db/a"},
		{"the first prefix drops it first", "web p/ db/k=1; web p/db/ k=1; web p/ b=1; web p/db/ a=1", "p/b p/db/a"},
		{"a key moves", "one p/ a=1 k=1; two p/ k=1; one p/ a=1", "p/a p/k"},
		{"a key moves and changes", "one p/ a=1 k=1; two p/ k=2; one p/ a=1", "p/a p/k"},
		{"a key moves to a nested configuration", "p/ p/ a=1 db/k=1; p/db/ p/db/ k=1; p/ p/ a=1", "p/a p/db/k"},
		{"the new owner prunes", "one p/ a=1 k=1; two p/ k=1; one p/ a=1; two p/ b=1", "p/a p/b"},
		{"the first owner still has the key", "one p/ k=1; two p/ k=1; two p/ b=1", "p/b p/k"},
		{"the last writer drops the key first", "one p/ k=1; two p/ k=1; two p/ b=1; one p/ a=1", "p/a p/b"},
		{"a key moves back, and is dropped", "one p/ k=1; two p/ k=2; two p/ b=1; one p/ k=2; one p/ a=1", "p/a p/b"},
		{"a dropped key returns", "one p/ k=1; two p/ k=1; two p/ b=1; two p/ k=1; one p/ a=1", "p/a p/k"},
		{"three configurations drop a key", "one p/ k=1; two p/ k=1; three p/ k=1; three p/ a=1; two p/ a=1; one p/ a=1", "p/a"},
		{"both change the key", "one p/ k=1; two p/ k=2; one p/ k=3; one p/ a=1", "p/a p/k"},
		{"three configurations", "one p/ k=1; two p/ k=1; three p/ k=1; one p/ a=1; three p/ a=1", "p/a p/k"},
	} {
		store := kvtest.NewModel(kv.Limits{})
		for step := range strings.SplitSeq(c.steps, "; ") {
			pruning(t, store, step)
			if !pruning(t, store, step).Empty() {
				t.Errorf("%s: the repetition of %q has written keys", c.name, step)
			}
		}
		if got := keysOf(t, store); got != c.want {
			t.Errorf("%s: got the keys %q, want %q", c.name, got, c.want)
		}
	}
}

// Configurations that share a key adopt it only once.
func TestSharedKeyIsStable(t *testing.T) {
	store := kvtest.NewModel(kv.Limits{})
	for i, name := range strings.Fields("one two three one two three") {
		if p := pruning(t, store, name+" p/ k=1"); p.Empty() != (i >= 3) || i > 0 && len(p.Changes) > 0 {
			t.Errorf("step %d: got %+v", i, p)
		}
	}
}

func TestReleasedKeyKeepsAForeignChange(t *testing.T) {
	store := kvtest.NewModel(kv.Limits{})
	for _, step := range []string{"one p/ k=1", "two p/ k=1", "two p/ b=1"} {
		pruning(t, store, step)
	}
	if _, err := store.Txn(t.Context(), kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: []byte("p/k"), Value: []byte("1")}}}); err != nil {
		t.Fatal(err)
	}
	one, two := pruning(t, store, "one p/ a=1"), pruning(t, store, "two p/ b=1")
	if got := keysOf(t, store); got != "p/a p/b p/k" || len(one.Retained) != 1 || len(two.Retained)+len(two.Released) != 0 {
		t.Errorf("got the keys %q after %+v and %+v, want p/k, which only the first plan reports", got, one, two)
	}
}

func TestAdoptionStopsAPlannedPrune(t *testing.T) {
	store := kvtest.NewModel(kv.Limits{})
	apply(t, store, "a=1 k=1", false)
	r := request("a=1")
	r.Prune = true
	p, err := New(t.Context(), store, r)
	if err != nil {
		t.Fatal(err)
	}
	pruning(t, store, "two app/ k=1")
	if _, err := p.Commit(t.Context(), store); err == nil || keysOf(t, store) != "app/a app/k" {
		t.Errorf("got %v and the keys %q, want a conflict", err, keysOf(t, store))
	}
}

// ownRecordStore rejects the read of all records.
type ownRecordStore struct{ *kvtest.Model }

func (s ownRecordStore) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	if string(r.Key) == applyrecord.Prefix {
		return kv.RangeResult{}, kv.ErrPermissionDenied
	}
	return s.Model.Range(ctx, r)
}

// A record does not need the optional prefixes, and a caller needs permission only for its own
// record.
func TestMinimalRecord(t *testing.T) {
	store := ownRecordStore{kvtest.NewModel(kv.Limits{})}
	if _, err := store.Txn(t.Context(), kv.Txn{Success: []kv.Op{
		{Kind: kv.OpPut, Key: []byte("p/a")}, {Kind: kv.OpPut, Key: []byte("q/a")},
		{Kind: kv.OpPut, Key: []byte("_concord/apply/web"), Value: []byte(`{"keys":[{"key":"cC9h"},{"key":"cS9h"}]}`)},
	}}); err != nil {
		t.Fatal(err)
	}
	for _, step := range [][2]string{{"web p/ b=1", "p/b q/a"}, {"web q/ b=1", "p/b q/b"}} {
		if p := pruning(t, store, step[0]); keysOf(t, store) != step[1] || !p.NoOtherRecords {
			t.Errorf("%s: got the keys %q with %+v, want %q", step[0], keysOf(t, store), p, step[1])
		}
	}
}

func TestApplyMakesKeysPermanent(t *testing.T) {
	store := kvtest.NewModel(kv.Limits{})
	lease, err := store.Grant(t.Context(), kv.Grant{TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	for i, op := range []kv.Op{{TTL: time.Hour}, {Lease: lease.ID}} {
		for _, value := range []string{"1", "2"} {
			op.Kind, op.Key, op.Value = kv.OpPut, []byte("app/a"), []byte(value)
			if _, err := store.Txn(t.Context(), kv.Txn{Success: []kv.Op{op}}); err != nil {
				t.Fatal(err)
			}
			p := apply(t, store, "a=1", false)
			k, err := kv.Get(t.Context(), store, "app/a", kv.Strong)
			if err != nil || k.Lease != 0 || k.Expires != 0 || changes(p) != fmt.Sprintf("a:%s>1", value) || !p.Changes[0].Temporary {
				t.Errorf("case %d, value %s: got %+v, %v after the changes %+v", i, value, k, err, p.Changes)
			}
		}
	}
}

func TestCorrectionInTheFileIsPruned(t *testing.T) {
	store := kvtest.NewModel(kv.Limits{})
	pruning(t, store, "one p/ a=1 k=1")
	put(t, store, "p/k", "2")
	if p := pruning(t, store, "one p/ a=1 k=2"); len(p.Changes) > 0 {
		t.Errorf("got the changes %+v, which would restart the programs", p.Changes)
	}
	if p := pruning(t, store, "one p/ a=1"); keysOf(t, store) != "p/a" {
		t.Errorf("got the keys %q after %+v, want p/a", keysOf(t, store), p)
	}
}

// The second configuration cannot read the other record, so it lists the key without writing it.
// The comparison of the unchanged key exceeds the limit.
func TestListingStopsAPlannedPrune(t *testing.T) {
	store := kvtest.NewModel(kv.Limits{Ops: 3})
	apply(t, store, "a=1 k=1", false)
	r := request("a=1")
	r.Prune = true
	p, err := New(t.Context(), store, r)
	if err != nil {
		t.Fatal(err)
	}
	pruning(t, ownRecordStore{store}, "two app/ k=1")
	if _, err := p.Commit(t.Context(), store); err == nil || keysOf(t, store) != "app/a app/k" {
		t.Errorf("got %v and the keys %q, want a conflict", err, keysOf(t, store))
	}
}
