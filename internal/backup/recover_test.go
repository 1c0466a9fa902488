package backup

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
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
	n := startMember(t, dir)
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
	n = startMember(t, dir)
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
			startMember(t, dir).put(t, "a", "1", 0)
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
	if got := startMember(t, dir).get(t, "key19"); string(got.Value) != "later 49" {
		t.Errorf("got %q for key19", got.Value)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func copyOf(t testing.TB, dir string) string {
	t.Helper()
	to := filepath.Join(t.TempDir(), "data")
	must(t, os.CopyFS(to, os.DirFS(dir)))
	return to
}

// receiveSnapshot leaves in the directory to what Replica.ReceiveStream leaves before the log is
// reset.
func receiveSnapshot(t testing.TB, from *member, to string) snapshot.Meta {
	t.Helper()
	meta, err := from.Snapshot(t.Context())
	must(t, err)
	var stream bytes.Buffer
	must(t, from.SendTo(meta.Index, &stream))
	snaps, err := snapshot.Open(vfs.OS(), filepath.Join(to, "snap"), snapshot.Options{})
	must(t, err)
	_, err = snaps.Receive(&stream)
	must(t, err)
	return meta
}

// newDirWithReceivedSnapshot returns a member whose log has one key, and whose received snapshot
// has 21.
func newDirWithReceivedSnapshot(t testing.TB) string {
	t.Helper()
	leader := filepath.Join(t.TempDir(), "data")
	createMemberDir(t, leader, 7, []kv.Member{{ID: 7, Name: "a"}, {ID: 8, Name: "b", Learner: true}})
	n := startMember(t, leader)
	n.put(t, "first", "1", 0)
	n.stop()
	follower := copyOf(t, leader)
	changeMemberFile(t, follower, func(f *memberfile.File) { f.ID = 8 })
	n = startMember(t, leader)
	for i := range 20 {
		n.put(t, fmt.Sprint("committed", i), "1", 0)
	}
	receiveSnapshot(t, n, follower)
	n.stop()
	return follower
}

func TestRecoverKeepsWhatInspectReports(t *testing.T) {
	for name, dir := range map[string]string{
		"received snapshot": newDirWithReceivedSnapshot(t),
		"uncommitted entry": newDirWithUncommittedEntry(t),
	} {
		found, err := Inspect(dir)
		must(t, err)
		done, err := Recover(dir, time.Time{})
		must(t, err)
		sameData := done.Status.Keys == found.Status.Keys && done.Status.Revision == found.Status.Revision
		if !sameData || uint64(done.Status.Applied) != found.Last+1 || len(found.Damage) > 0 {
			t.Errorf("%s: Inspect reports %+v, but Recover keeps %+v", name, found, done.Status)
		}
	}
}

func TestRecoveredMemberKeepsItsWritesAtARestart(t *testing.T) {
	dir := newDirWithReceivedSnapshot(t)
	done, err := Recover(dir, time.Now())
	must(t, err)
	n := startMember(t, dir)
	for i := range 30 {
		n.put(t, fmt.Sprint("new", i), "1", 0)
	}
	n.stop()
	r, err := Check(dir)
	must(t, err)
	n = startMember(t, dir)
	n.put(t, "last", "1", 0)
	missing := 0
	for i := range 30 {
		if _, ok := n.m.Get(fmt.Append(nil, "new", i)); !ok {
			missing++
		}
	}
	if missing > 0 || len(n.m.Members()) != 1 || n.m.Status().Revision < done.Status.Revision {
		t.Errorf("the start used snapshot %d: %d of 30 acknowledged keys are missing, there are %d members, and the revision fell from %d to %d",
			r.From, missing, len(n.m.Members()), done.Status.Revision, n.m.Status().Revision)
	}
}

// A former leader has entries that were never committed, and has received a snapshot of a newer
// term.
func TestRecoveryIgnoresEntriesThatASnapshotHasReplaced(t *testing.T) {
	leader := filepath.Join(t.TempDir(), "data")
	createMemberDir(t, leader, 7, []kv.Member{{ID: 7, Name: "a"}, {ID: 8, Name: "b", Learner: true}})
	former := copyOf(t, leader)
	n := startMember(t, former)
	for range 10 {
		n.put(t, "k", "never committed", 0)
	}
	n.stop()
	changeMemberFile(t, former, func(f *memberfile.File) { f.ID = 8 }) // the only voter never receives a snapshot
	log, err := wal.Open(vfs.OS(), filepath.Join(former, "wal"), wal.Options{Synchronous: true, Reserve: -1})
	must(t, err)
	state := log.State()
	state.Commit = 1
	must(t, errors.Join(log.Append(wal.Batch{State: state}), log.Close()))
	for range 2 { // each start raises the term
		n = startMember(t, leader)
		n.put(t, "k", "acknowledged", 0)
		n.stop()
	}
	n = startMember(t, leader)
	n.put(t, "k", "acknowledged", 0)
	receiveSnapshot(t, n, former)
	n.stop()
	for name, run := range map[string]func(dir string) error{
		"Inspect": func(dir string) error {
			if _, err := Inspect(dir); err != nil {
				return err
			}
			_, err := Recover(dir, time.Now())
			return err
		},
		"Recover": func(dir string) error { _, err := Recover(dir, time.Now()); return err },
		"Salvage": func(dir string) error { _, err := Salvage(dir); return err },
	} {
		dir := copyOf(t, former)
		if err := run(dir); err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		n = startMember(t, dir)
		if got := string(n.get(t, "k").Value); got != "acknowledged" {
			t.Errorf("after %s, the key has the value %q", name, got)
		}
		n.stop()
	}
}

// noSpaceIn fails the writes to one directory, like a disk that has room for one more snapshot, but
// not for two.
type noSpaceIn struct {
	vfs.FS
	dir string
}

func (f noSpaceIn) OpenFile(name string, flag int) (vfs.File, error) {
	if flag&os.O_CREATE != 0 && filepath.Dir(name) == f.dir {
		return nil, &os.PathError{Op: "write", Path: name, Err: syscall.ENOSPC}
	}
	return f.FS.OpenFile(name, flag)
}

func TestFailedRecoveryLeavesAUsableDirectory(t *testing.T) {
	dir, _ := newUsedDir(t)
	before, err := Inspect(dir)
	must(t, err)
	_, err = recoverFrom(noSpaceIn{vfs.OS(), filepath.Join(dir, "snap")}, dir, time.Time{})
	must(t, err)
	if _, err := Check(dir); err != nil {
		t.Error(err)
	}
	after, err := Inspect(dir)
	must(t, err)
	if after.Status.Revision != before.Status.Revision || len(after.Damage) > 0 {
		t.Errorf("Inspect reports revision %d instead of %d, and the damage %v", after.Status.Revision, before.Status.Revision, after.Damage)
	}
}

func changeMemberFile(t testing.TB, dir string, change func(*memberfile.File)) {
	t.Helper()
	f, err := memberfile.Load(vfs.OS(), dir)
	must(t, err)
	change(&f)
	must(t, memberfile.Save(vfs.OS(), dir, f))
}

// newDirWithTwoKeys returns the directory of the only voter of a cluster with a learner.
func newDirWithTwoKeys(t testing.TB) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "data")
	createMemberDir(t, dir, 7, []kv.Member{{ID: 7, Name: "a"}, {ID: 8, Name: "b", Learner: true}})
	n := startMember(t, dir)
	n.put(t, "a", "1", 0)
	n.put(t, "b", "2", 0)
	n.stop()
	return dir
}

// newDirOfRemovedMember is like newDirWithTwoKeys, but the member has learned of its removal.
func newDirOfRemovedMember(t testing.TB) string {
	t.Helper()
	dir := newDirWithTwoKeys(t)
	changeMemberFile(t, dir, func(f *memberfile.File) {
		f.Left, f.RejoinAt, f.DataMismatch = true, []string{"127.0.0.1:1"}, true
	})
	return dir
}

// separateDirs moves no file to another directory, as if each directory were a file system.
type separateDirs struct{ vfs.FS }

func (f separateDirs) Rename(from, to string) error {
	if filepath.Dir(from) != filepath.Dir(to) {
		return syscall.EXDEV
	}
	return f.FS.Rename(from, to)
}

func TestRecoverWithSnapshotsOnAnotherDisk(t *testing.T) {
	dir := newDirOfRemovedMember(t)
	_, err := recoverFrom(separateDirs{vfs.OS()}, dir, time.Time{})
	must(t, err)
	if !checkOldOrNew(t, vfs.OS(), dir) {
		t.Error("the recovery had no effect")
	}
}

// An empty log would look like that of a member that has just joined, and the member would start
// with its old ID.
func TestRecoverCreatesNoLog(t *testing.T) {
	dir := newDirOfRemovedMember(t)
	must(t, os.RemoveAll(filepath.Join(dir, "wal")))
	_, err := Recover(dir, time.Time{})
	if exists, _ := wal.Exists(vfs.OS(), filepath.Join(dir, "wal")); exists || !errors.Is(err, kv.ErrCorrupt) {
		t.Errorf("Recover returned %v; the log exists: %v", err, exists)
	}
}

// The only member is compared with no other, so nothing would end its quarantine.
func TestRecoverClearsMismatchAlarms(t *testing.T) {
	dir := newDirOfRemovedMember(t)
	n := startMember(t, dir)
	noSpace := kv.Alarm{Member: 7, Type: kv.AlarmNoSpace}
	byOperator := kv.Alarm{Member: 7, Type: kv.AlarmCorrupt}
	for _, alarm := range []kv.Alarm{{Member: 7, Type: kv.AlarmDataMismatch}, {Type: kv.AlarmCorrupt}, byOperator, noSpace} {
		n.propose(t, machine.EncodeAlarm(nil, alarm, true))
	}
	n.stop()
	_, err := Recover(dir, time.Time{})
	must(t, err)
	if got := startMember(t, dir).m.Alarms(); !slices.Equal(got, []kv.Alarm{noSpace}) {
		t.Errorf("got the alarms %v", got)
	}
}

func TestEveryRecoveryEndsTheDispute(t *testing.T) {
	dir, _ := restoreNew(t, emptyBackup(t))
	n := startMember(t, dir)
	n.put(t, "k", "v", 0)
	n.propose(t, machine.EncodeAlarm(nil, kv.Alarm{Type: kv.AlarmCorrupt}, true))
	n.stop()

	pod := filepath.Join(t.TempDir(), "next") // what 'concord pod recover' does with an intact directory
	_, err := RestoreState(pod, func() (*State, error) { s, _, err := LoadDirectory(dir); return s, err }, Plan{Now: time.Now()})
	must(t, err)

	damaged := copyOf(t, dir)
	must(t, os.WriteFile(filepath.Join(damaged, "member.json"), []byte("x"), 0o600))
	_, err = Salvage(damaged)
	must(t, err)

	for name, dir := range map[string]string{"pod recover": pod, "cluster recover with damage": damaged} {
		if got := startMember(t, dir).m.Alarms(); len(got) > 0 {
			t.Errorf("%s: the new cluster of one member has the alarms %v", name, got)
		}
	}
}

// Scheduled backups start a new branch by this record.
func TestRecoveryOfTheOnlyMemberIsRecorded(t *testing.T) {
	dir := t.TempDir()
	createMemberDir(t, dir, 7, []kv.Member{{ID: 7, Name: "x", Level: machine.Level3}})
	n := startMember(t, dir)
	n.propose(t, machine.EncodeSettings(nil, machine.SettingsChange{Level: new(uint32(machine.Level3))}))
	schedule := kv.DefaultBackupSchedule()
	schedule.Destination = "/backups"
	n.propose(t, machine.EncodeBackupSchedule(nil, &kv.StoredBackupSchedule{BackupSchedule: schedule}))
	n.stop()
	_, err := Recover(dir, time.Now())
	must(t, err)
	b, err := memberfile.LoadBranches(vfs.OS(), dir)
	if err != nil || len(b.Recoveries) != 1 || b.Recoveries[0].LastIndex == 0 {
		t.Errorf("got %+v and %v, want one recovery with the end of the log", b.Recoveries, err)
	}
}
