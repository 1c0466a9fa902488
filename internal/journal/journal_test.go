package journal

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

func seeds(t *testing.T, n uint64, test func(*testing.T, *rand.Rand)) {
	for seed := range n {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { test(t, rand.New(rand.NewPCG(seed, 1))) })
	}
}

// smallSegments makes segments end after about 256 KiB.
var smallSegments = kv.HistoryChange{MaxBytes: new(int64(8 << 20))}

func TestPowerFailureLeavesNoGap(t *testing.T) {
	seeds(t, 6, func(t *testing.T, r *rand.Rand) {
		c := newCluster(t, 1)
		m := c.members[0]
		c.change(smallSegments)
		for range 200 {
			c.randomWrite(r)
			switch n := r.IntN(40); {
			case n < 2:
				m.fs.(*vfs.Mem).Crash(r)
				c.start(m)
			case n < 4:
				c.takeSnapshot(m)
			case n < 8:
				m.Flush()
			case n < 20:
				m.Drain()
			}
		}
		wantEqual(t, "gaps", c.check(m, r), nil)
	})
}

// A power failure can lose a block in the middle of the newest file, and a full disk can prevent
// its repair at the start.
func TestUnrepairedHoleIsReportedAsGap(t *testing.T) {
	t.Run("query of all keys", func(t *testing.T) {
		c, m := startWithHole(t)
		if gaps := c.check(m, rand.New(rand.NewPCG(1, 1))); len(gaps) != 1 {
			t.Errorf("got the gaps %v, want one", gaps)
		}
	})
	t.Run("query of the lost key", func(t *testing.T) {
		_, m := startWithHole(t)
		if _, gaps := m.records(t, kv.HistoryQuery{Key: []byte("z/1")}); len(gaps) != 1 {
			t.Errorf("got the gaps %v, want one", gaps)
		}
	})
	t.Run("verification", func(t *testing.T) {
		_, m := startWithHole(t)
		for range m.files(t) {
			m.Verify()
		}
		if missing, err := m.Missing(m.progress.ID); err != nil || len(missing) != 1 {
			t.Errorf("got the missing ranges %v and the error %v, want one range", missing, err)
		}
	})
}

func TestUnrepairedHoleInsideARecordIsReportedAsGap(t *testing.T) {
	random := rand.NewChaCha8([32]byte{})
	var large []kv.Op
	for i := range 50 {
		value := make([]byte, blockBytes/10)
		_, _ = random.Read(value) // never fails
		large = append(large, put(fmt.Sprint("a/", i), string(value)))
	}
	_, m := startWithoutSecondBlock(t, large, []kv.Op{put("z/1", "value")})
	if _, gaps := m.records(t, kv.HistoryQuery{}); len(gaps) != 1 {
		t.Errorf("got the gaps %v, want one", gaps)
	}
}

// startWithHole returns a member that has lost the only record of z/1.
func startWithHole(t *testing.T) (*cluster, *member) {
	var txns [][]kv.Op
	for _, key := range []string{"a/1", "z/1", "a/2", "a/3", "a/1"} {
		txns = append(txns, []kv.Op{put(key, "value")})
	}
	return startWithoutSecondBlock(t, txns...)
}

// startWithoutSecondBlock returns a member that has lost a block of the records of txns, and has
// not repaired its file. Its disk has room again.
func startWithoutSecondBlock(t *testing.T, txns ...[]kv.Op) (*cluster, *member) {
	c, isFull := newCluster(t, 1), false
	mem := &vfs.Mem{Hook: func(op vfs.Op) error {
		if isFull && op.Kind == vfs.OpWrite {
			return syscall.ENOSPC
		}
		return nil
	}}
	m := c.add(mem, nil)
	for _, ops := range txns {
		c.txn(ops...)
		m.Sync() // ends the block
	}
	c.takeSnapshot(m)
	for name, data := range m.files(t) {
		second := bytes.Index(data[min(1, len(data)):], []byte(blockMagic)) + 1
		if strings.Contains(name, "main") && second > 0 {
			_ = mem.Flip(name, int64(second), 1)
		}
	}
	mem.Kill()
	isFull = true
	c.start(m)
	m.Drain()
	isFull = false
	return c, m
}

func TestDamageIsReportedAndFilled(t *testing.T) {
	seeds(t, 8, func(t *testing.T, r *rand.Rand) {
		c := newCluster(t, 2)
		m, mem := c.members[0], c.members[0].fs.(*vfs.Mem)
		c.change(smallSegments)
		for range 120 {
			c.randomWrite(r)
		}
		c.takeSnapshot(m)
		files := m.files(t)
		for _, name := range slices.Sorted(maps.Keys(files)) {
			size := int64(len(files[name]))
			switch r.IntN(6) {
			case 0:
				_ = mem.Remove(name)
			case 1:
				_ = mem.Flip(name, r.Int64N(headerSize), 1)
			case 2:
				_ = mem.Flip(name, size-1-r.Int64N(min(size, 1500)), 1)
			case 3, 4:
				_ = mem.Flip(name, r.Int64N(size), 0x10)
			}
		}
		if r.IntN(2) == 0 {
			mem.Kill()
			c.start(m)
		}
		c.check(m, r)
		for range 2 * len(files) {
			m.Verify()
		}
		m.fillFrom(t, c.members[1])
		wantEqual(t, "gaps after the copy", c.check(m, r), nil)
		got, _ := m.records(t, kv.HistoryQuery{Audit: true})
		want, _ := c.members[1].records(t, kv.HistoryQuery{Audit: true})
		wantEqual(t, "records", got, want)
	})
}

func TestFailingDiskCausesOnlyGaps(t *testing.T) {
	seeds(t, 6, func(t *testing.T, r *rand.Rand) {
		c, failing := newCluster(t, 1), true
		m := c.add(&vfs.Mem{Hook: func(op vfs.Op) error {
			if failing && op.Kind != vfs.OpRead && r.IntN(12) == 0 {
				return syscall.ENOSPC
			}
			return nil
		}}, nil)
		c.change(smallSegments)
		for i := range 150 {
			c.randomWrite(r)
			if i%5 == 0 {
				m.Sync()
			}
		}
		failing = false
		if gaps := c.check(m, r); len(gaps) == 0 || m.Stats().Missing == 0 || m.Stats().Errors == 0 {
			t.Fatalf("gaps %v and statistics %+v, want missing records", gaps, m.Stats())
		}
		m.fillFrom(t, c.members[0])
		wantEqual(t, "gaps after the copy", c.check(m, r), nil)
		c.takeSnapshot(m)
		m.Close()
		c.start(m)
		wantEqual(t, "gaps after a restart", c.check(m, r), nil)
	})
}

func TestHeartbeatsDoNotDisplaceChanges(t *testing.T) {
	c, r := newCluster(t, 1), rand.New(rand.NewPCG(1, 1))
	m := c.members[0]
	c.change(kv.HistoryChange{MaxBytes: new(int64(1 << 20))})
	c.txn(put("config", "old"))
	old := c.revision()
	c.txn(put("config", "new"), put("created", ""))
	for range 300 {
		c.txn(heartbeat("lock", noise(r, 5000)))
		m.Expire(kv.Time(c.now))
	}
	c.compact()
	gaps := c.check(m, r)
	if s := m.Stats(); s.Bytes > 1<<19 || s.Missing != 0 || len(gaps) != 1 || gaps[0].Series != kv.SeriesBusy || gaps[0].Reason != kv.GapExpired {
		t.Errorf("statistics %+v and gaps %v, want only expired heartbeats", s, gaps)
	}
	got := m.rangeAt(t, old, 0)
	wantEqual(t, "keys", got.KVs, []kv.KeyValue{c.states[old]["config"]})
	wantEqual(t, "unknown keys", got.Unknown, []kv.UnknownKey{{Key: []byte("lock"), Reason: kv.ValueInGap}})

	// A new member copies what the others still have, and learns that the rest has expired.
	late := c.add(new(vfs.Mem), c.takeSnapshot(m))
	late.fillFrom(t, m)
	if got := c.check(late, r); len(got) != 1 || got[0].Reason != kv.GapExpired || late.Stats().Records < m.Stats().Records*3/4 {
		t.Errorf("a new member has the gaps %v and %+v; the other has %+v", got, late.Stats(), m.Stats())
	}
}

func TestSeries(t *testing.T) {
	c := newCluster(t, 1)
	c.states = nil
	for range 1000 {
		c.txn(put("counter", ""))
	}
	for _, step := range []struct {
		want kv.Series
		ops  []kv.Op
	}{
		{kv.SeriesBusy, []kv.Op{put("counter", "")}},
		{kv.SeriesMain, []kv.Op{deletePrefix("counter")}},
		{kv.SeriesBusy, []kv.Op{heartbeat("a", ""), put(kv.ReservedPrefix+"x", "")}},
		{kv.SeriesMain, []kv.Op{put("a", "")}},
		{kv.SeriesMain, []kv.Op{heartbeat("a", "")}},
		{kv.SeriesBusy, []kv.Op{deletePrefix("a")}},
		{kv.SeriesMain, []kv.Op{put("b", ""), heartbeat("a", "")}},
	} {
		c.txn(step.ops...)
		records, _ := c.members[0].records(t, kv.HistoryQuery{MinRevision: c.revision()})
		wantEqual(t, fmt.Sprint("series of revision ", c.revision()), records[0].Series, step.want)
	}
}

func TestTimes(t *testing.T) {
	c := newCluster(t, 1)
	m := c.members[0]
	at := func(seconds int64) time.Time { return time.UnixMilli(epoch + 1000*seconds).UTC() }
	for _, skew := range []int64{0, 0, -30_000, 0, 3600_000, 0} { // revisions 2 to 7
		c.skew = skew
		c.txn(put("a", ""))
	}
	records, _ := m.records(t, kv.HistoryQuery{})
	var times []time.Time
	for _, r := range slices.Backward(records) {
		times = append(times, r.Time)
	}
	wantEqual(t, "times", times, []time.Time{at(1), at(2), at(2), at(4), at(3605), at(6)})
	for seconds, want := range map[int64]kv.Revision{1: 2, 3: 4, 6: 7, 9999: 7} {
		if got, err := m.RevisionAtTime(t.Context(), at(seconds), nil, c.present()); got != want || err != nil {
			t.Errorf("revision after %d s: %d, %v; want %d", seconds, got, err, want)
		}
	}
	if _, err := m.RevisionAtTime(t.Context(), at(0), nil, c.present()); !errors.Is(err, kv.ErrHistoryGap) {
		t.Errorf("revision before the start: %v", err)
	}

	// After a long pause, all records have expired, but the time of the last one remains known.
	c.now += 40 * 24 * 3600_000
	m.Expire(kv.Time(c.now))
	wantEqual(t, "size", m.Stats().Bytes, 0)
	c.txn(put("a", "wrong"))
	c.compact()
	if got, err := m.RevisionAtTime(t.Context(), at(9999), nil, c.present()); got != 7 || err != nil {
		t.Errorf("revision in the pause: %d, %v; want 7", got, err)
	}
	wantEqual(t, "keys in the pause", m.rangeAt(t, 7, 0), kv.PastRangeResult{KVs: []kv.KeyValue{c.states[7]["a"]}})
	if _, err := m.RevisionAtTime(t.Context(), at(3), nil, c.present()); !errors.Is(err, kv.ErrHistoryGap) || !strings.Contains(err.Error(), "revisions 2 to 7") {
		t.Errorf("revision in the expired records: %v", err)
	}
}

func TestPurge(t *testing.T) {
	c, r := newCluster(t, 2), rand.New(rand.NewPCG(1, 1))
	m, slow := c.members[0], c.members[1]
	secret := noise(r, 40)
	c.change(kv.HistoryChange{AddExclude: []string{"never/"}})
	c.txn(put("password", secret), put("never/a", secret[:20]), put("other", "kept"))
	old := c.revision()
	m.Flush()
	c.txn(deletePrefix("p"), deletePrefix("n"))
	slow.Flush()
	late := c.add(new(vfs.Mem), c.takeSnapshot(m))
	if !m.contains(t, secret) {
		t.Fatal("the test cannot find values in the files")
	}
	c.apply(machine.EncodePurge(nil, []byte("password"), nil))
	c.txn(put("password", "later"))
	c.compact()
	m.Purge(t.Context())
	late.Purge(t.Context())
	late.fillFrom(t, slow) // whose files still contain the value
	want, _ := slow.records(t, kv.HistoryQuery{})
	wantEqual(t, "value after the purge", string(want[0].Changes[0].New.Value), "later")
	for _, m := range []*member{m, late} {
		got, gaps := m.records(t, kv.HistoryQuery{})
		wantEqual(t, "records", got, want)
		m.Flush()
		if m.contains(t, secret[:20]) || len(gaps) > 0 || m.Purged(m.machine.History().ID) != 1 {
			t.Errorf("the files contain a secret, or have the gaps %v", gaps)
		}
	}
	for _, m := range c.members {
		wantEqual(t, "old keys", m.rangeAt(t, old, 0), kv.PastRangeResult{
			KVs:     []kv.KeyValue{c.states[old]["other"]},
			Unknown: []kv.UnknownKey{{Key: []byte("never/a"), Reason: kv.ValueExcluded}, {Key: []byte("password"), Reason: kv.ValuePurged}},
		})
	}

	// A replay must not bring the value back.
	for name := range slow.files(t) {
		_ = slow.fs.Remove(name)
	}
	slow.Purge(t.Context())
	slow.Purge(t.Context())
	slow.Close()
	c.start(slow)
	slow.Purge(t.Context())
	if slow.contains(t, secret) {
		t.Error("the files contain the secret after a replay")
	}
}

func TestMemberThatMissedManyPurges(t *testing.T) {
	c, secret := newCluster(t, 2), noise(rand.New(rand.NewPCG(1, 1)), 40)
	c.txn(put("password", secret))
	c.apply(machine.EncodePurge(nil, []byte("password"), nil))
	c.members[0].Purge(t.Context())
	for i := range 20 {
		c.apply(machine.EncodePurge(nil, []byte(fmt.Sprint(i, strings.Repeat("k", 60_000))), nil))
		c.members[0].Purge(t.Context())
	}
	m := c.members[1]
	m.Purge(t.Context())
	m.fillFrom(t, c.members[0])
	if records, gaps := m.records(t, kv.HistoryQuery{}); m.contains(t, secret) || len(gaps) > 0 || records[0].Changes[0].Omitted != kv.ValuePurged {
		t.Errorf("records %+v and gaps %v, want the purged record", records, gaps)
	}
}

func TestLargeRevisionHasPages(t *testing.T) {
	c := newCluster(t, 1)
	c.states = nil
	const keys = 25_000
	var ops []kv.Op
	for i := range keys {
		ops = append(ops, put(fmt.Sprintf("k/%05d", i), "value"))
	}
	c.txn(ops...)
	c.txn(deletePrefix("k/"))
	c.compact()
	m := c.members[0]
	page, err := m.Records(t.Context(), &kv.HistoryQuery{}, &Viewer{})
	if err != nil || len(page.Records) != 1 || len(page.Records[0].Changes) != kv.MaxHistoryLimit || !page.Records[0].Partial {
		t.Fatalf("the first page has %d records and the error %v", len(page.Records), err)
	}
	records, _ := m.records(t, kv.HistoryQuery{MinRevision: 3})
	past := m.rangeAt(t, 2, kv.MaxHistoryLimit)
	wantEqual(t, "counts", []int{records[0].Total, len(records[0].Changes), len(past.KVs)}, []int{keys, keys, keys})
	for i, op := range ops {
		if x := records[0].Changes[i]; string(x.Key) != string(op.Key) || !same(*x.Prev, past.KVs[i]) {
			t.Fatalf("change %d is %+v", i, x)
		}
	}
}

func TestRevisionAboveTheLimitKeepsOlderRecords(t *testing.T) {
	c, r := newCluster(t, 1), rand.New(rand.NewPCG(1, 1))
	c.members[0].SetSpace(Space{Limit: 1 << 20, Budget: Unlimited.Budget})
	c.txn(put("before", "1"))
	var ops []kv.Op
	for i := range 30 {
		ops = append(ops, put(fmt.Sprint("large/", i), noise(r, 25_000)))
	}
	c.txn(ops...)
	c.txn(put("after", "1"))
	c.members[0].Expire(kv.Time(c.now))
	if gaps := c.check(c.members[0], r); len(gaps) != 1 || gaps[0].From != 3 || gaps[0].To != 3 {
		t.Errorf("gaps %v, want only revision 3", gaps)
	}
}

func TestDiskErrorAtLargeRevisionPausesTheJournal(t *testing.T) {
	c, failing := newCluster(t, 1), false
	m := c.add(&vfs.Mem{Hook: func(op vfs.Op) error {
		if failing && op.Kind == vfs.OpSync {
			return syscall.EIO
		}
		return nil
	}}, nil)
	m.SetSpace(Space{Limit: 1 << 20, Budget: Unlimited.Budget})
	c.txn(put("before", "1"))
	m.Sync()
	failing = true
	c.txn(put("large", string(make([]byte, 1<<20))))
	m.mu.Lock()
	defer m.mu.Unlock()
	m.drain()
	wantEqual(t, "paused", m.failed, true)
}

func TestShrinkRemovesRecordsUntilTheDiskHasSpace(t *testing.T) {
	c, r := newCluster(t, 2), rand.New(rand.NewPCG(1, 1))
	m := c.members[0]
	for range 50 {
		c.randomWrite(r)
	}
	m.Flush()
	m.SetSpace(Space{Limit: Unlimited.Limit})
	if m.Shrink(0, kv.SeriesBusy) || !m.Shrink(0, kv.SeriesMain|kv.SeriesAdmin) {
		t.Error("only the second call can remove everything")
	}
	c.txn(put("a", "dropped"))
	m.fillFrom(t, c.members[1])
	wantEqual(t, "number of files", len(m.files(t)), 0)
	c.check(m, r)
	m.SetSpace(Unlimited)
	m.fillFrom(t, c.members[1])
	wantEqual(t, "gaps", c.check(m, r), nil)
}

func TestShrinkRemovesTheRecordsOfQuotasFirst(t *testing.T) {
	c, r := newCluster(t, 1), rand.New(rand.NewPCG(1, 1))
	m := c.members[0]
	c.apply(machine.EncodeUpdateMember(nil, kv.Member{ID: 1, Name: "n", Level: machine.Level3}))
	c.apply(machine.EncodeSettings(nil, machine.SettingsChange{Level: new(uint32(machine.Level3))}))
	c.apply(machine.EncodeQuota(nil, &kv.QuotaChange{Prefix: "team/", MaxKeys: new(int64(9))}))
	c.txn(heartbeat("outside", "1"))
	c.txn(put("team/edit", noise(r, 1000)))
	c.txn(heartbeat("team/lock", noise(r, 1000)))
	m.Flush()
	for _, series := range []machine.Series{machine.QuotaBusy, machine.QuotaMain, machine.Busy} {
		size, own := m.Stats().Bytes, m.series[series].bytes()
		if !m.Shrink(size-1, kv.SeriesBusy) || own == 0 || m.series[series].bytes() > 0 {
			t.Fatalf("Shrink has not removed the %d bytes of the series %v next", own, series)
		}
	}
}

func TestDisableDeletesTheFiles(t *testing.T) {
	c := newCluster(t, 1)
	m := c.members[0]
	c.txn(put("a", "1"))
	c.change(kv.HistoryChange{Enabled: new(false)})
	c.txn(put("a", "2"))
	m.Expire(0)
	if _, err := m.Records(t.Context(), &kv.HistoryQuery{}, &Viewer{}); !errors.Is(err, kv.ErrHistoryDisabled) || len(m.files(t)) != 1 || m.files(t)[m.path(disablesName)] == nil {
		t.Errorf("error %v and %d files", err, len(m.files(t)))
	}
	c.change(kv.HistoryChange{Enabled: new(true)})
	c.txn(put("a", "3"))
	records, gaps := m.records(t, kv.HistoryQuery{})
	wantEqual(t, "previous value", string(records[0].Changes[0].Prev.Value), "2")
	wantEqual(t, "gaps", gaps, []kv.HistoryGap{{From: 2, To: 3, Until: time.UnixMilli(epoch + 4000).UTC(), Reason: kv.GapDisabled}})
}

func TestDropUnapplied(t *testing.T) {
	c, r := newCluster(t, 1), rand.New(rand.NewPCG(1, 1))
	m := c.members[0]
	c.txn(put("a", "kept"))
	c.txn(put("a", "lost"))
	m.Close()
	c.log = c.log[:1]
	c.start(m)
	if err := m.DropUnapplied(); err != nil {
		t.Fatal(err)
	}
	c.txn(put("b", "new"))
	wantEqual(t, "gaps", c.check(m, r), nil)
}

func FuzzBlock(f *testing.F) {
	k := &kv.KeyValue{Version: 1, Value: []byte("v")}
	head := appendHead(nil, &machine.Event{Mark: machine.Mark{Revision: 1}}, []byte{0, 0})
	f.Add(append(appendChange(append(head, 1), 1, []byte("k"), k, k, 0), 0))
	f.Fuzz(func(t *testing.T, data []byte) {
		parseHeader(data, 1, 0)
		machine.DecodeAuthor(data)
		machine.DecodeAdmin(data)
		b := block{header: &header{values: part{size: 8}}, values: make([]byte, 8)}
		b.decode(machine.Admin, data)
		b.decode(machine.Main, data)
		for i := range b.changes {
			b.value(&b.changes[i].prev)
			b.value(&b.changes[i].now)
		}
	})
}
