package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func model() *kvtest.Model { return kvtest.NewModel(kv.Limits{}) }

// put writes a key. line has the format KEY=VALUE.
func put(t testing.TB, s kv.Store, line string, opts ...kv.PutOption) {
	t.Helper()
	key, value, _ := strings.Cut(line, "=")
	if _, err := kv.Put(t.Context(), s, key, value, opts...); err != nil {
		t.Fatal(err)
	}
}

func grant(t testing.TB, s kv.Store, id kv.LeaseID) {
	t.Helper()
	if _, err := s.Grant(t.Context(), kv.Grant{ID: id, TTL: time.Hour}); err != nil {
		t.Fatal(err)
	}
}

// writeRandomKeys writes a random selection of keys.
func writeRandomKeys(t testing.TB, s kv.Store, seed uint64) {
	t.Helper()
	rng := rand.New(rand.NewPCG(seed, 1))
	grant(t, s, 7)
	grant(t, s, kv.LeaseID(10+seed))
	for range 900 {
		key := fmt.Sprintf("%c/%03d", 'a'+rng.IntN(3), rng.IntN(400))
		var opts []kv.PutOption
		if rng.IntN(5) == 0 {
			opts = append(opts, kv.WithLease(7))
		}
		put(t, s, key+"="+strings.Repeat("v", rng.IntN(3)), opts...)
	}
}

func readKeys(t testing.TB, s kv.Store, prefix string) map[string]string {
	t.Helper()
	key, end := []byte{0}, []byte{0}
	if prefix != "" {
		key, end = []byte(prefix), kv.Prefix([]byte(prefix))
	}
	res, err := s.Range(t.Context(), kv.Range{Key: key, End: end})
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]string{}
	for _, k := range res.KVs {
		out[string(k.Key)] = fmt.Sprintf("%s %d", k.Value, k.Lease)
	}
	return out
}

func copyAll(t testing.TB, from, to kv.Store, p Plan) Summary {
	t.Helper()
	var err error
	if p.From, err = FromStore(t.Context(), from); err != nil {
		t.Fatal(err)
	}
	p.To = to
	c := New(p)
	if err := c.Run(t.Context()); err != nil {
		t.Fatal(err)
	}
	return c.Summary()
}

// markedStore records [kv.Author.Continues] of each write.
type markedStore struct {
	kv.Store
	continues []kv.Revision
}

func (s *markedStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	if !t.ReadOnly() {
		s.continues = append(s.continues, cmp.Or(kv.AuthorOf(ctx), &kv.Author{}).Continues)
	}
	return s.Store.Txn(ctx, t)
}

func TestCopyIsOneChange(t *testing.T) {
	from, to := model(), &markedStore{Store: model()}
	for i := range 2*batchOps + 1 {
		put(t, from, fmt.Sprint(i))
	}
	copyAll(t, from, to, Plan{})
	if got := fmt.Sprint(to.continues); got != "[0 2 2]" {
		t.Errorf("the transactions continue the revisions %s, want [0 2 2]", got)
	}
}

// A copy makes the keys in the selected range equal. A second copy changes nothing.
func TestCopy(t *testing.T) {
	for _, prefix := range []string{"", "b/"} {
		for _, deletes := range []bool{false, true} {
			from, to := model(), model()
			writeRandomKeys(t, from, 1)
			writeRandomKeys(t, to, 2)
			want, before := readKeys(t, from, prefix), readKeys(t, to, "")
			p := Plan{Prefix: []byte(prefix), Delete: deletes}
			sum := copyAll(t, from, to, p)
			if sum.Keys != int64(len(want)) || sum.Written+sum.Unchanged != sum.Keys || sum.Unchanged == 0 || sum.Deleted > 0 != deletes {
				t.Errorf("%+v", sum)
			}
			got := readKeys(t, to, "")
			for key, value := range got {
				source, there := want[key]
				switch inside := prefix == "" || key[:2] == prefix; {
				case inside && there:
					if value != source {
						t.Errorf("key %s has %s, want %s", key, value, source)
					}
					delete(want, key)
				case inside && deletes:
					t.Errorf("key %s was not deleted", key)
				case value != before[key]:
					t.Errorf("key %s outside the copied range was changed", key)
				}
			}
			if len(want) > 0 {
				t.Errorf("%d keys were not copied", len(want))
			}
			head := func() kv.Revision {
				res, err := to.Range(t.Context(), kv.Range{Key: []byte("x")})
				if err != nil {
					t.Fatal(err)
				}
				return res.Revision
			}
			rev := head()
			again := copyAll(t, from, to, p)
			if again.Written != 0 || again.Deleted != 0 || again.Granted != 0 || again.Unchanged != sum.Keys || head() != rev {
				t.Errorf("second copy: %+v, revisions %d and %d", again, rev, head())
			}
		}
	}
}

// A copy of all keys includes all leases. A copy with a prefix includes only the leases
// in use.
func TestLeases(t *testing.T) {
	for prefix, want := range map[string][]kv.LeaseID{"": {7, 8, 9}, "a": {7}} {
		from, to := model(), model()
		for id := range kv.LeaseID(3) {
			grant(t, from, 7+id)
		}
		put(t, from, "a=1", kv.WithLease(7))
		put(t, from, "b=1", kv.WithLease(8))
		copyAll(t, from, to, Plan{Prefix: []byte(prefix)})
		got, err := to.Leases(t.Context())
		if err != nil || fmt.Sprint(got.IDs) != fmt.Sprint(want) {
			t.Errorf("prefix %q: got leases %v, %v", prefix, got.IDs, err)
		}
		l, err := to.TimeToLive(t.Context(), 7, true)
		if err != nil || l.TTL != time.Hour || len(l.Keys) != 1 {
			t.Errorf("got lease %+v, %v", l, err)
		}
	}
}

// failingStore rejects transactions after a given number.
type failingStore struct {
	kv.Store
	left int
}

func (f *failingStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	f.left--
	if f.left < 0 {
		return kv.TxnResult{}, kv.ErrNoLeader
	}
	return f.Store.Txn(ctx, t)
}

// A new copy continues after an interruption.
func TestInterruptedCopyContinues(t *testing.T) {
	from, to := model(), model()
	writeRandomKeys(t, from, 1)
	source, err := FromStore(t.Context(), from)
	if err != nil {
		t.Fatal(err)
	}
	c := New(Plan{From: source, To: &failingStore{to, 2}})
	if err := c.Run(t.Context()); !errors.Is(err, kv.ErrNoLeader) {
		t.Fatalf("Run = %v, want ErrNoLeader", err)
	}
	sum := copyAll(t, from, to, Plan{})
	if sum.Unchanged != 2*batchOps || fmt.Sprint(readKeys(t, from, "")) != fmt.Sprint(readKeys(t, to, "")) {
		t.Errorf("%+v", sum)
	}
}

// The source is read at one revision. Follow copies the later changes.
func TestFollow(t *testing.T) {
	from, to := model(), model()
	writeRandomKeys(t, from, 1)
	source, err := FromStore(t.Context(), from)
	if err != nil {
		t.Fatal(err)
	}
	put(t, from, "a/000=late")
	c := New(Plan{From: source, To: to})
	if err := c.Run(t.Context()); err != nil {
		t.Fatal(err)
	}
	if readKeys(t, to, "")["a/000"] == "late 0" {
		t.Error("Run copied a later change")
	}
	grant(t, from, 99)
	put(t, from, "z=1", kv.WithLease(99))
	if _, err := kv.DeleteRange(t.Context(), from, kv.Op{Key: []byte("b"), End: []byte("c")}); err != nil {
		t.Fatal(err)
	}
	nested := func(op kv.Op) kv.Op { return kv.Op{Kind: kv.OpTxn, Txn: &kv.Txn{Success: []kv.Op{op}}} }
	if _, err := from.Txn(t.Context(), kv.Txn{Success: []kv.Op{
		nested(kv.Op{Kind: kv.OpPut, Key: []byte("a/000")}), nested(kv.Op{Kind: kv.OpDelete, Key: []byte("a/000")}),
	}}); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	told := 0
	err = c.Follow(ctx, func() {
		told++
		if c.Summary().Revision >= source.Revision()+4 {
			cancel()
		}
	})
	if err != nil || fmt.Sprint(readKeys(t, from, "")) != fmt.Sprint(readKeys(t, to, "")) {
		t.Errorf("Follow = %v after %d revisions, or the stores differ", err, told)
	}
	if l, err := to.TimeToLive(t.Context(), 99, true); err != nil || len(l.Keys) != 1 {
		t.Errorf("got lease %+v, %v", l, err)
	}
}

// A key that the target rejects is named in the error, and all other keys are copied.
func TestRejectedKey(t *testing.T) {
	from, to := kvtest.NewModel(kv.Limits{KeyBytes: 2000}), model()
	long := "b/" + strings.Repeat("x", 1100)
	for _, line := range []string{"a=1", long + "=1", "c=1"} {
		put(t, from, line)
	}
	source, err := FromStore(t.Context(), from)
	if err != nil {
		t.Fatal(err)
	}
	err = New(Plan{From: source, To: to}).Run(t.Context())
	if !errors.Is(err, kv.ErrKeyTooLarge) || !strings.Contains(err.Error(), `"b/xxx`) {
		t.Errorf("copy of a long key: error %v, want ErrKeyTooLarge with the key", err)
	}
	if got := readKeys(t, to, ""); got["a"] != "1 0" {
		t.Errorf("the target has the keys %v, want key a", got)
	}
}

func TestDeleteRetainsReservedKeys(t *testing.T) {
	source, target := model(), model()
	put(t, source, "a=1")
	put(t, target, "b=2")
	put(t, target, kv.ReservedPrefix+"apply/app/=record")
	from, err := FromStore(t.Context(), source)
	if err != nil {
		t.Fatal(err)
	}
	c := New(Plan{From: from, To: target, Delete: true})
	if err := c.Run(t.Context()); err != nil {
		t.Fatal(err)
	}
	got := readKeys(t, target, "")
	if len(got) != 2 || got[kv.ReservedPrefix+"apply/app/"] != "record 0" {
		t.Errorf("the target contains %v, want the key a and the reserved key", got)
	}
	if sum := c.Summary(); sum.Deleted != 1 {
		t.Errorf("%d keys deleted, want 1", sum.Deleted)
	}
}
