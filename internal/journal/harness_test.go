package journal

import (
	"bytes"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

const epoch = 1_700_000_000_000 // the wall-clock time of the first entry

// cluster contains a log, and a model of the keys at each revision.
type cluster struct {
	t       testing.TB
	members []*member
	log     []entry
	now     int64 // cluster time
	outages int64 // during which the cluster time has stood still
	skew    int64 // of the leader's clock
	author  kv.Author
	states  map[kv.Revision]map[string]kv.KeyValue // nil if the test needs no model
}

type entry struct {
	at      machine.Position
	command []byte
}

type member struct {
	*Journal
	fs       vfs.FS
	machine  *machine.Machine
	snapshot []byte
}

func newCluster(t testing.TB, size int) *cluster {
	c := &cluster{t: t, states: map[kv.Revision]map[string]kv.KeyValue{1: {}}}
	for range size {
		c.add(new(vfs.Mem), nil)
	}
	return c
}

// add starts a member from a snapshot, or from the initial state.
func (c *cluster) add(fs vfs.FS, snapshot []byte) *member {
	m := &member{fs: fs, snapshot: snapshot}
	c.members = append(c.members, m)
	c.start(m)
	c.t.Cleanup(func() {
		m.Close()
		m.machine.Close()
	})
	return m
}

// start restores the snapshot of m and replays the log.
func (c *cluster) start(m *member) {
	if m.machine != nil {
		m.machine.Close()
	}
	m.machine = machine.New(machine.Options{})
	m.Journal = New(m.fs, "/history", m.machine.OpenFeed(), slog.New(slog.DiscardHandler))
	if m.snapshot == nil {
		m.machine.EnableHistory()
		m.machine.Bootstrap(1, []kv.Member{{ID: 1, Level: 2}})
	} else if err := m.machine.Restore(bytes.NewReader(m.snapshot)); err != nil {
		c.t.Fatal(err)
	}
	for _, e := range c.log[m.machine.Status().Applied-1:] {
		m.machine.Apply(e.at, [][]byte{e.command}, nil)
	}
}

func (c *cluster) takeSnapshot(m *member) []byte {
	write, release := m.machine.Snapshot()
	defer release()
	var b bytes.Buffer
	if err := write(&b); err != nil {
		c.t.Fatal(err)
	}
	m.Sync()
	m.snapshot = b.Bytes()
	return m.snapshot
}

func (c *cluster) revision() kv.Revision { return c.members[0].machine.Status().Revision }

// present returns the time by a correct clock.
func (c *cluster) present() Now {
	return Now{Wall: time.UnixMilli(epoch + c.now + c.outages), Cluster: kv.Time(c.now)}
}

// apply applies a command on all members, one second after the previous one.
func (c *cluster) apply(command []byte) {
	c.t.Helper()
	c.now += 1000
	first := c.members[0].machine
	e := entry{machine.Position{Index: uint64(len(c.log) + 2), Term: 1, Now: c.now, Wall: epoch + c.now + c.outages + c.skew}, first.AppendAuthor(command, &c.author)}
	c.log = append(c.log, e)
	for _, m := range c.members {
		results := make([]any, 1)
		m.machine.Apply(e.at, [][]byte{e.command}, results)
		if err, failed := results[0].(error); failed {
			c.t.Fatal(err)
		}
		for m.machine.Maintain() {
		}
	}
	if c.states == nil {
		return
	}
	view := first.View()
	defer view.Close()
	all, _ := view.Range(&kv.Range{Key: []byte{0}, End: []byte{0}})
	state := map[string]kv.KeyValue{}
	for _, k := range all.KVs {
		state[string(k.Key)] = k
	}
	c.states[all.Revision] = state
}

func (c *cluster) txn(ops ...kv.Op) { c.apply(machine.EncodeTxn(nil, &kv.Txn{Success: ops})) }

func put(key, value string) kv.Op {
	return kv.Op{Kind: kv.OpPut, Key: []byte(key), Value: []byte(value)}
}

func heartbeat(key, value string) kv.Op {
	return kv.Op{Kind: kv.OpPut, Key: []byte(key), Value: []byte(value), TTL: time.Hour}
}

func deletePrefix(p string) kv.Op {
	return kv.Op{Kind: kv.OpDelete, Key: []byte(p), End: kv.Prefix([]byte(p))}
}

func (c *cluster) compact() {
	if c.members[0].machine.CompactRevision() < c.revision() {
		c.apply(machine.EncodeCompact(nil, c.revision()))
	}
}

func (c *cluster) change(change kv.HistoryChange) {
	c.apply(machine.EncodeHistory(nil, &change, time.UnixMilli(epoch)))
}

func noise(r *rand.Rand, size int) string {
	b := make([]byte, size)
	for i := range b {
		b[i] = byte(r.Uint32())
	}
	return string(b)
}

// randomWrite applies a write of a random type. Some span several blocks.
func (c *cluster) randomWrite(r *rand.Rand) {
	key := fmt.Sprintf("%c/%d", 'a'+r.IntN(3), r.IntN(8))
	c.author = kv.Author{Name: fmt.Sprint("user", r.IntN(3), "@host")}
	switch n := r.IntN(40); {
	case n < 18:
		c.txn(put(key, strings.Repeat(noise(r, 4), r.IntN(300))))
	case n < 26:
		c.txn(heartbeat("lock/"+key, noise(r, r.IntN(50))))
	case n < 28:
		c.txn(heartbeat(key, "temporary"))
	case n < 32:
		c.txn(kv.Op{Kind: kv.OpDelete, Key: []byte([]string{key, "lock/" + key}[n%2])})
	case n < 34:
		c.txn(deletePrefix(key[:2]))
	case n < 36:
		var ops []kv.Op
		for i := range 8 {
			ops = append(ops, put(fmt.Sprint(key[:2], i), noise(r, r.IntN(30_000))))
		}
		c.txn(ops...)
	case n < 37:
		c.txn(put(key, noise(r, 70_000)))
	case n < 38: // changes a key twice
		c.txn(kv.Op{Kind: kv.OpTxn, Txn: &kv.Txn{Success: []kv.Op{put(key, "short-lived"), put("z", noise(r, 4))}}},
			kv.Op{Kind: kv.OpTxn, Txn: &kv.Txn{Success: []kv.Op{{Kind: kv.OpDelete, Key: []byte(key)}}}})
	default:
		c.compact()
	}
}

// records reads all pages of a query, and joins the parts of records.
func (m *member) records(t testing.TB, q kv.HistoryQuery) (records []kv.HistoryRecord, gaps []kv.HistoryGap) {
	t.Helper()
	for {
		page, err := m.Records(t.Context(), &q, &Viewer{Addresses: true})
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range page.Records {
			if n := len(records); n > 0 && records[n-1].Partial {
				r.Changes, records = append(records[n-1].Changes, r.Changes...), records[:n-1]
			}
			records = append(records, r)
		}
		gaps = slices.Compact(append(gaps, page.Gaps...))
		if page.Continue == "" {
			return records, gaps
		}
		q.Continue = page.Continue
	}
}

// rangeAt reads all keys at a revision.
func (m *member) rangeAt(t testing.TB, rev kv.Revision, limit int) (all kv.PastRangeResult) {
	t.Helper()
	view := m.machine.View()
	defer view.Close()
	for next := []byte{0}; next != nil; {
		page, err := m.RangeAt(t.Context(), view, &kv.PastRange{Key: next, End: []byte{0}, Revision: rev, Limit: limit})
		if err != nil {
			t.Fatal(err)
		}
		all.KVs, all.Unknown, all.Gaps, next = append(all.KVs, page.KVs...), append(all.Unknown, page.Unknown...), page.Gaps, page.Next
	}
	return all
}

func wantEqual[T any](t testing.TB, what string, got, want T) {
	t.Helper()
	options := []cmp.Option{cmp.Comparer(bytes.Equal), cmpopts.EquateComparable(kv.Author{})}
	if diff := cmp.Diff(want, got, options...); diff != "" {
		t.Fatalf("%s (-want +got):\n%.3000s", what, diff)
	}
}

// check compares the journal of m with the model. Each revision must be correct or in a reported
// gap. It returns the gaps.
func (c *cluster) check(m *member, r *rand.Rand) []kv.HistoryGap {
	t := c.t
	t.Helper()
	m.records(t, kv.HistoryQuery{}) // repairs all damage
	records, gaps := m.records(t, kv.HistoryQuery{Limit: 1 + r.IntN(50)})
	next, key, ofKey := records, fmt.Sprint("a/", r.IntN(8)), []kv.HistoryRecord(nil)
	for rev := c.revision(); rev > 1; rev-- {
		if len(next) == 0 || next[0].Revision != rev {
			if !slices.ContainsFunc(gaps, func(g kv.HistoryGap) bool { return g.From <= rev && rev <= g.To }) {
				t.Fatalf("revision %d is neither recorded nor in the gaps %v", rev, gaps)
			}
			continue
		}
		record, state := next[0], maps.Clone(c.states[rev-1])
		for _, x := range record.Changes {
			if prev, ok := state[string(x.Key)]; ok != (x.Prev != nil) || ok && !same(*x.Prev, prev) {
				t.Fatalf("revision %d has a wrong previous version of %q", rev, x.Key)
			}
			delete(state, string(x.Key))
			if x.New != nil {
				state[string(x.Key)] = *x.New
			}
			if string(x.Key) == key {
				ofKey = append(ofKey, record)
				ofKey[len(ofKey)-1].Changes = []kv.KeyChange{x}
			}
		}
		next = next[1:]
		if !maps.EqualFunc(state, c.states[rev], same) || record.Total != len(record.Changes) {
			t.Fatalf("revision %d has wrong changes", rev)
		}
	}
	got, _ := m.records(t, kv.HistoryQuery{Key: []byte(key), Limit: 3})
	wantEqual(t, "records of "+key, got, ofKey)
	for range 5 {
		c.checkRange(m, 1+r.Int64N(int64(c.revision())), 1+r.IntN(30))
	}
	return gaps
}

func same(a, b kv.KeyValue) bool {
	return bytes.Equal(a.Key, b.Key) && bytes.Equal(a.Value, b.Value) && a.CreateRevision == b.CreateRevision &&
		a.ModRevision == b.ModRevision && a.Version == b.Version && a.Lease == b.Lease && a.Expires == b.Expires
}

func (c *cluster) checkRange(m *member, rev int64, limit int) {
	c.t.Helper()
	got, want := m.rangeAt(c.t, kv.Revision(rev), limit), maps.Clone(c.states[kv.Revision(rev)])
	for _, k := range got.KVs {
		if !same(k, want[string(k.Key)]) {
			c.t.Fatalf("wrong state of %q at revision %d", k.Key, rev)
		}
		delete(want, string(k.Key))
	}
	if len(got.Gaps) == 0 && len(want)+len(got.Unknown) > 0 {
		c.t.Fatalf("revision %d has no gaps, but %d keys are absent and %v are unknown", rev, len(want), got.Unknown)
	}
}

// files returns the contents of the journal's files by path.
func (m *member) files(t testing.TB) map[string][]byte {
	names, _ := m.fs.ReadDir(m.dir)
	files := map[string][]byte{}
	for _, name := range names {
		data, err := m.fs.(*vfs.Mem).ReadFile(m.path(name))
		if err != nil {
			t.Fatal(err)
		}
		files[m.path(name)] = data
	}
	return files
}

func (m *member) contains(t testing.TB, text string) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(m.files(t))), func(data []byte) bool { return bytes.Contains(data, []byte(text)) })
}

func (m *member) fillFrom(t testing.TB, peers ...Peer) {
	for m.Fill(t.Context(), peers) {
		m.Expire(m.machine.Status().Time)
	}
}
