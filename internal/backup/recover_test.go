package backup

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
)

// newDirWithUncommittedEntry returns a data directory whose last log entry is not known to be
// committed. The entry repeats the previous put.
func newDirWithUncommittedEntry(t testing.TB) string {
	t.Helper()
	dir, _ := newUsedDir(t)
	log, err := wal.Open(vfs.OS(), filepath.Join(dir, "wal"), wal.Options{SegmentSize: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	last, state := log.LastIndex(), log.State()
	entries, err := log.Entries(last, last+1, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	entries[0].Index++
	state.Commit = last
	if err := errors.Join(log.Append(wal.Batch{Entries: entries, State: state}), log.Close()); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestRecover(t *testing.T) {
	dir := newDirWithUncommittedEntry(t)
	before, err := Check(dir)
	if err != nil {
		t.Fatal(err)
	}
	r, err := Recover(dir, time.Time{})
	if err != nil {
		t.Fatal(err)
	}
	if len(r.Removed) != 1 || r.Removed[0].ID != 99 || r.Uncommitted != 1 || r.Member.ClusterID != before.Member.ClusterID {
		t.Errorf("got %+v", r)
	}
	if r.Status.Revision < before.Status.Revision || r.Status.Applied != before.Status.Applied+2 {
		t.Errorf("got status %+v, before recovery %+v", r.Status, before.Status)
	}
	if _, err := Check(dir); err != nil {
		t.Error(err)
	}
	n := start(t, dir)
	if got := n.m.Members(); len(got) != 1 || uint64(got[0].ID) != r.Member.ID || got[0].Learner {
		t.Errorf("got members %+v", got)
	}
	if !n.m.Removed(99) {
		t.Error("the removed member can join again with its ID")
	}
	n.put(t, "after", "it", 0)
	if got := n.get(t, "key19"); string(got.Value) != "later 49" {
		t.Errorf("got %q for key19", got.Value)
	}
	n.stop()
	if again, err := Recover(dir, time.Time{}); err != nil || len(again.Removed) != 0 {
		t.Errorf("second recovery: %+v, %v", again, err)
	}
	n = start(t, dir)
	if got := n.get(t, "after"); string(got.Value) != "it" {
		t.Errorf("got %q for key after", got.Value)
	}
}

// A learner becomes a voter. A member that is not in its own member list is rejected.
func TestRecoverLearner(t *testing.T) {
	members := []kv.Member{{ID: 7, Name: "a"}, {ID: 8, Name: "b", Learner: true}}
	for self, ok := range map[uint64]bool{8: true, 9: false} {
		dir := filepath.Join(t.TempDir(), "data")
		createMemberDir(t, dir, self, members)
		r, err := Recover(dir, time.Time{})
		if ok != (err == nil) || !ok && !strings.Contains(err.Error(), "not in its own member list") {
			t.Fatalf("member %d: %+v, %v", self, r, err)
		}
		if ok {
			start(t, dir).put(t, "a", "1", 0)
		}
	}
	empty := t.TempDir()
	if err := memberfile.Save(vfs.OS(), empty, memberfile.File{ID: 1}); err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{empty, filepath.Join(empty, "none")} {
		if _, err := Recover(dir, time.Time{}); err == nil {
			t.Errorf("Recover accepted %s", dir)
		}
	}
}

// createMemberDir creates the data directory of member self.
func createMemberDir(t testing.TB, dir string, self uint64, members []kv.Member) {
	t.Helper()
	m := machine.New(machine.Options{})
	defer m.Close()
	m.Bootstrap(0xc1, members)
	meta, err := replica.BootstrapSnapshot(0xc1, []uint64{7})
	if err != nil {
		t.Fatal(err)
	}
	_, meta.Hash = m.Hash()
	snaps, err := snapshot.Open(vfs.OS(), filepath.Join(dir, "snap"), snapshot.Options{})
	if err != nil {
		t.Fatal(err)
	}
	write, release := m.Snapshot()
	defer release()
	if _, err := snaps.Create(meta, write); err != nil {
		t.Fatal(err)
	}
	log, err := wal.Open(vfs.OS(), filepath.Join(dir, "wal"), wal.Options{SegmentSize: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(log.Append(replica.BootstrapBatch()), log.Close()); err != nil {
		t.Fatal(err)
	}
	if err := memberfile.Save(vfs.OS(), dir, memberfile.File{ID: self, Name: "x", ClusterID: 0xc1}); err != nil {
		t.Fatal(err)
	}
}

// TestInterruptedRecover simulates power failures at many points. The member is then either
// unchanged, or a second recovery completes the work.
func TestInterruptedRecover(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	createMemberDir(t, dir, 7, []kv.Member{{ID: 7, Name: "a"}, {ID: 8, Name: "b", Learner: true}})
	one := start(t, dir)
	one.put(t, "a", "1", 0)
	one.put(t, "b", "2", 0)
	last := one.Replica.Status().LastIndex
	one.stop()
	rng := rand.New(rand.NewPCG(1, 2))
	untouched, went := 0, 0
	for at := 1; ; at += 1 + rng.IntN(at/8+1) { // test fewer points in the later part
		disk := copyToMemory(t, dir)
		var n atomic.Int64 // reads and writes are concurrent
		disk.Hook = func(vfs.Op) error {
			if n.Add(1) >= int64(at) {
				return errors.New("simulated power failure")
			}
			return nil
		}
		_, err := recoverFrom(disk, "data", time.Time{})
		disk.Hook = nil
		if err == nil {
			break
		}
		disk.Crash(rng)
		log, err := wal.Open(disk, "data/wal", wal.Options{Synchronous: true, Reserve: -1})
		if err != nil {
			t.Fatalf("operation %d: %v", at, err)
		}
		reset := log.LastIndex() > last
		if err := log.Close(); err != nil {
			t.Fatal(err)
		}
		if names, _ := disk.ReadDir("data/snap"); !reset {
			untouched++
			if len(names) > 2 {
				t.Errorf("operation %d: the member can load snapshots %v too early", at, names)
			}
		}
		r, err := recoverFrom(disk, "data", time.Time{})
		if err != nil || r.Status.Revision != 3 || r.Status.Keys != 2 {
			t.Fatalf("operation %d, second recovery: %+v, %v", at, r.Status, err)
		}
		went++
	}
	t.Logf("%d interruptions, %d before the recovery was committed", went, untouched)
	if untouched < 10 || went == untouched {
		t.Error("too few interruptions, or all on the same side of the commit")
	}
}

// copyToMemory copies dir to the directory "data" in a file system in memory.
func copyToMemory(t testing.TB, dir string) *vfs.Mem {
	t.Helper()
	disk := new(vfs.Mem)
	for _, sub := range []string{"", "wal", "snap"} {
		entries, err := os.ReadDir(filepath.Join(dir, sub))
		if err != nil {
			t.Fatal(err)
		}
		if err := disk.MkdirAll(filepath.Join("data", sub)); err != nil {
			t.Fatal(err)
		}
		for _, e := range entries {
			if e.IsDir() {
				continue
			}
			data, err := os.ReadFile(filepath.Join(dir, sub, e.Name()))
			if err != nil {
				t.Fatal(err)
			}
			if err := disk.WriteFile(filepath.Join("data", sub, e.Name()), data); err != nil {
				t.Fatal(err)
			}
		}
	}
	return disk
}

// The removed members may have given out higher revisions as fencing tokens.
func TestRecoverIncreasesRevision(t *testing.T) {
	dir, now := newDirWithUncommittedEntry(t), time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, clock := range []time.Time{now, now.Add(time.Hour)} { // the second recovery removes no member
		if r, err := Recover(dir, clock); err != nil || int64(r.Status.Revision) != now.UnixMicro() {
			t.Fatalf("got revision %d and %v, want %d", r.Status.Revision, err, now.UnixMicro())
		}
	}
	if _, err := Check(dir); err != nil {
		t.Error(err)
	}
	if got := start(t, dir).get(t, "key19"); string(got.Value) != "later 49" {
		t.Errorf("got %q for key19", got.Value)
	}
}
