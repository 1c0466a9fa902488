package apply

import (
	"errors"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

func planCopy(t *testing.T, s kv.KV, r CopyRequest) *Plan {
	t.Helper()
	p, err := NewCopy(t.Context(), s, r)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestCopyFailsIfEitherSideHasChanged(t *testing.T) {
	const job = "a/q/jobs/0000000000000001-id-0"
	r := CopyRequest{Source: "a/", Target: "b/", Prefix: true}
	for _, key := range []string{"a/same", "a/new", "a/late", "b/same", "b/new", "b/extra", "b/late", job} {
		for _, kind := range []kv.OpKind{kv.OpPut, kv.OpDelete} {
			store := kvtest.NewModel(kv.Limits{})
			for _, existing := range []string{"a/same", "a/new", "b/same", "b/extra", job} {
				put(t, store, existing, "1")
			}
			shown := planCopy(t, store, r)
			res, err := store.Txn(t.Context(), kv.Txn{Success: []kv.Op{{Kind: kind, Key: []byte(key)}}})
			if err != nil {
				t.Fatal(err)
			}
			if kind == kv.OpDelete && res.Ops[0].Deleted == 0 {
				continue
			}
			if err := shown.SidesChanged(planCopy(t, store, r)); errors.Is(err, ErrConflict) != (key != job) {
				t.Errorf("operation %v on %s: got %v, want a conflict unless it is a job", kind, key, err)
			}
			if _, err := shown.Commit(t.Context(), store); key != job && !errors.Is(err, ErrConflict) {
				t.Errorf("operation %v on %s: the commit returns %v, want a conflict", kind, key, err)
			}
		}
	}
}

func TestMoveKeepsTheExpiry(t *testing.T) {
	store := kvtest.NewModel(kv.Limits{})
	if _, err := store.Txn(t.Context(), kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: []byte("a"), TTL: time.Hour}}}); err != nil {
		t.Fatal(err)
	}
	before, err := kv.Get(t.Context(), store, "a", kv.Strong)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := planCopy(t, store, CopyRequest{Source: "a", Target: "b", Move: true}).Commit(t.Context(), store); err != nil {
		t.Fatal(err)
	}
	res, err := kv.GetKeys(t.Context(), store, 0, "a", "b")
	if err != nil {
		t.Fatal(err)
	}
	if res.KVs[0] != nil || res.KVs[1] == nil || res.KVs[1].Expires != before.Expires {
		t.Errorf("got a=%v and b=%v, want only b with the expiry %d", res.KVs[0], res.KVs[1], before.Expires)
	}
}
