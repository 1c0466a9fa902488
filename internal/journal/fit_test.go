package journal

import (
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

func TestCheckFit(t *testing.T) {
	c := newCluster(t, 1)
	m := c.members[0]
	c.txn(put("a", "1"))
	c.txn(heartbeat("b", "2"))
	m.Close()
	id, end, before := m.machine.History().ID, kv.Time(c.now), m.files(t)
	ahead, ok := errors.AsType[*AheadError](CheckFit(m.fs, m.dir, id, end-1))
	if !ok || ahead.Revision != 3 {
		t.Errorf("log without the last entry: got %v, want an AheadError for revision 3", ahead)
	}
	for name, err := range map[string]error{
		"complete log":    CheckFit(m.fs, m.dir, id, end),
		"longer log":      CheckFit(m.fs, m.dir, id, end+1),
		"another history": CheckFit(m.fs, m.dir, id+2, 0),
		"no journal":      CheckFit(new(vfs.Mem), m.dir, id, 0),
	} {
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if !maps.EqualFunc(before, m.files(t), slices.Equal) {
		t.Error("CheckFit has changed a file")
	}
}

// The log has lost entries, and new ones have the same revisions.
func TestRecordsOfLostEntriesAreReplaced(t *testing.T) {
	for seed := range uint64(20) {
		c, r := newCluster(t, 1), rand.New(rand.NewPCG(seed, 1))
		m := c.members[0]
		kept := r.IntN(60)
		for range kept + 1 + r.IntN(60) {
			c.txn(put("a", noise(r, r.IntN(20_000))))
		}
		m.Close()
		c.log = c.log[:kept]
		c.start(m)
		for range 1 + r.IntN(60) {
			c.txn(put("b", noise(r, 10)))
		}
		wantEqual(t, "gaps", c.check(m, r), nil)
		m.Close()
		c.start(m)
		wantEqual(t, "gaps after a restart", c.check(m, r), nil)
		wantEqual(t, "errors after a restart", m.Stats().Errors, 0)
	}
}

// A copy of the cluster has the same history ID. The snapshot is newer than the first different
// record.
func TestJournalOfACopyIsDropped(t *testing.T) {
	c, copied := newCluster(t, 1), newCluster(t, 1)
	copied.skew = 5
	for range 3 {
		c.txn(put("a", "own"))
		copied.txn(put("a", "foreign"))
	}
	copied.txn(put("a", "foreign"))
	copied.members[0].Close()
	m := c.add(copied.members[0].fs, c.takeSnapshot(c.members[0]))
	records, gaps := m.records(t, kv.HistoryQuery{})
	if len(records) > 0 || len(gaps) != 1 {
		t.Errorf("got the records %v and the gaps %v, want one gap", records, gaps)
	}
	m.fillFrom(t, c.members[0])
	wantEqual(t, "gaps", c.check(m, rand.New(rand.NewPCG(1, 1))), nil)
}
