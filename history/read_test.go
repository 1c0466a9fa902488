package history_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/kv"
)

// A read from the journal has the same result as the read from memory before the compaction, and an
// undo restores it.
func TestReaderEqualsMemory(t *testing.T) {
	t.Parallel()
	const seed = 1
	f, random := start(t), rand.New(rand.NewPCG(seed, 0))
	key := func() string { return fmt.Sprintf("p/%d%d", random.IntN(3), random.IntN(4)) }
	var reads []kv.Range
	var want []kv.RangeResult
	for range 100 {
		change := fmt.Sprintf("%s=%d", key(), random.IntN(1000))
		if random.IntN(5) == 0 {
			change = "-" + key()[:3+random.IntN(2)]
		}
		r := kv.Range{
			Key: []byte(key()), Revision: f.write(change), Limit: random.Int64N(4), KeysOnly: random.IntN(3) == 0, CountOnly: random.IntN(9) == 0,
			Sort: kv.Sort{By: kv.SortTarget(random.IntN(5)), Order: kv.SortOrder(random.IntN(3))}, MinMod: kv.Revision(random.IntN(2) * 20),
		}
		if random.IntN(4) > 0 {
			r.End = []byte("p0")
		}
		res, err := f.Range(f.ctx, r)
		f.check(err)
		reads, want = append(reads, r), append(want, res)
	}
	middle, err := f.Range(f.ctx, kv.Range{Key: []byte("p/"), End: []byte("p0"), Revision: 40})
	f.check(err)
	f.write("q=1")
	f.compact()
	reader := history.NewReader(f)
	for i, r := range reads {
		got, err := reader.Range(f.ctx, r)
		f.check(err)
		got.Header = want[i].Header
		if fmt.Sprint(got) != fmt.Sprint(want[i]) {
			t.Errorf("seed %d, %+v:\ngot  %v\nwant %v", seed, r, got, want[i])
		}
	}
	f.check(reader.Err())
	f.undo(prefixTo("p/", 40))
	f.expect(text(middle.KVs) + " q=1")
}

func TestReaderReportsWhatIsMissing(t *testing.T) {
	t.Parallel()
	f := startWithout(t)
	old := f.write("p/changed=1 p/deleted=1 p/later=1 p/same=1")
	f.write("p/changed=2 -p/deleted")
	f.compact()
	if _, err := history.NewReader(f).Range(f.ctx, kv.Range{Key: []byte("p/same"), Revision: old}); !errors.Is(err, kv.ErrCompacted) ||
		!errors.As(err, new(*history.NotRecordedError)) {
		t.Fatalf("got %v, want the compaction error of a store without a history", err)
	}
	f.check(f.ChangeHistory(f.ctx, kv.HistoryChange{Enabled: new(true)}))
	f.write("p/later=2")
	for key, want := range map[string]string{"p/same": "p/same=1", "p/later": "p/later=1", "p/changed": "", "p/deleted": ""} {
		reader := history.NewReader(f)
		res, err := reader.Range(f.ctx, kv.Range{Key: []byte(key), Revision: old})
		f.check(err)
		if text(res.KVs) != want || errors.Is(reader.Err(), kv.ErrHistoryGap) != (want == "") {
			t.Errorf("%s: got %q and %v, want %q or else a gap", key, text(res.KVs), reader.Err(), want)
		}
	}
	b, err := history.Blame(f.ctx, f, history.BlameRequest{Key: []byte("p/"), End: []byte("p0")})
	f.check(err)
	if len(b.Keys) != 3 || b.Keys[0].Record != nil || b.Keys[1].Record == nil || len(b.Gaps) != 1 {
		t.Errorf("got %+v, want a record only for p/later, and one gap", b)
	}
}

func TestDiffInPages(t *testing.T) {
	t.Parallel()
	f := start(t)
	old := f.write("a=1 b=1 c=1 e=1")
	to := f.write("a=2 -b d=1 e=1 _concord/x=1")
	f.write("a=3")
	f.compact()
	var got []string
	for r := (history.DiffRequest{Key: []byte{0}, End: []byte{0}, From: old, To: to, Limit: 2}); ; {
		d, err := history.Diff(f.ctx, f, r)
		f.check(err)
		for _, c := range d.Changes {
			got = append(got, fmt.Sprintf("%s:%t>%t", c.Key, c.Old != nil, c.New != nil))
		}
		r.Start = d.Next
		if d.Next == nil {
			break
		}
	}
	f.equal(got, "[a:true>true b:true>false d:false>true]")
}

func TestBlame(t *testing.T) {
	t.Parallel()
	f := start(t)
	f.write("p/a=1 p/b=1 p/c=1")
	f.as(client.Config{Author: "bob"}).write("p/b=2")
	var got []string
	for r := (history.BlameRequest{Key: []byte("p/"), End: []byte("p0"), Limit: 2}); ; {
		b, err := history.Blame(f.ctx, f, r)
		f.check(err)
		for _, k := range b.Keys {
			got = append(got, fmt.Sprintf("%s:%d:%s", k.Key, k.Revision, k.Record.Author.Name))
		}
		r.Start = b.Next
		if b.Next == nil {
			break
		}
	}
	f.equal(got, "[p/a:2:alice p/b:3:bob p/c:2:alice]")
}
