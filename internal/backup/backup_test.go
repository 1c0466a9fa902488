package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/concord-kv/concord/internal/member/backups"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// emptyBackup returns a backup of an empty cluster.
func emptyBackup(t testing.TB) []byte {
	t.Helper()
	m := machine.New(machine.Options{})
	defer m.Close()
	m.Bootstrap(0xc1, []kv.Member{{ID: 7, Name: "old"}})
	meta, err := replica.BootstrapSnapshot(0xc1, []uint64{7})
	if err != nil {
		t.Fatal(err)
	}
	_, meta.Hash = m.Hash()
	write, release := m.Snapshot()
	defer release()
	var b bytes.Buffer
	if _, err := snapshot.Write(&b, meta, write); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// member is a running member of a cluster with one member.
type member struct {
	*replica.Replica
	*snapshot.Store
	m    *machine.Machine
	stop func()
	// hashes are the state hashes by index.
	hashes map[uint64]uint64
}

// Snapshot resolves the ambiguity between Replica and Store.
func (m *member) Snapshot(ctx context.Context) (snapshot.Meta, error) { return m.Replica.Snapshot(ctx) }

type snapshots struct{ *snapshot.Store }

func (s snapshots) Open(i uint64) (io.ReadCloser, error) { return s.Store.Open(i) }

func startMember(t testing.TB, dir string) *member { return startAt(t, dir, nil) }

func startAt(t testing.TB, dir string, wall func() int64) *member {
	t.Helper()
	id, err := memberfile.Load(vfs.OS(), dir)
	if err != nil {
		t.Fatal(err)
	}
	log, err := wal.Open(vfs.OS(), filepath.Join(dir, "wal"), wal.Options{SegmentSize: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	store, err := snapshot.Open(vfs.OS(), filepath.Join(dir, "snap"), snapshot.Options{})
	if err != nil {
		t.Fatal(err)
	}
	n := &member{Store: store, m: machine.New(machine.Options{}), hashes: map[uint64]uint64{}}
	n.Replica, err = replica.New(replica.Config{ID: id.ID, Cluster: id.ClusterID, Machine: n.m, Log: log, Snapshots: snapshots{store}, Wall: wall})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := n.Run(ctx); err != nil && !errors.Is(err, context.Canceled) {
			t.Errorf("Run: %v", err)
		}
	})
	n.stop = sync.OnceFunc(func() {
		cancel()
		wg.Wait()
		n.m.Close()
		if err := log.Close(); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(n.stop)
	return n
}

// propose applies a command and records the state hash.
func (n *member) propose(t testing.TB, cmd []byte) any {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	result, err := n.Propose(ctx, cmd)
	if err, failed := result.(error); failed {
		t.Fatal(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	index, hash := n.m.Hash()
	n.hashes[index] = hash
	return result
}

func (n *member) put(t testing.TB, key, value string, lease kv.LeaseID) {
	t.Helper()
	n.propose(t, machine.EncodeTxn(nil, &kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: []byte(key), Value: []byte(value), Lease: lease}}}))
}

func (n *member) get(t testing.TB, key string) kv.KeyValue {
	t.Helper()
	k, ok := n.m.Get([]byte(key))
	if !ok {
		t.Fatalf("key %q not found", key)
	}
	return k
}

// restoreNew restores a backup into a new directory.
func restoreNew(t testing.TB, from []byte) (dir string, r Restored) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "data")
	r, err := Restore(dir, bytes.NewReader(from), Plan{})
	if err != nil {
		t.Fatal(err)
	}
	return dir, r
}

// newUsedDir returns the data directory of a member whose log contains all types of entries, and
// the state hashes by index.
func newUsedDir(t testing.TB) (string, map[uint64]uint64) {
	t.Helper()
	dir, _ := restoreNew(t, emptyBackup(t))
	n := startMember(t, dir)
	n.propose(t, machine.EncodeGrant(nil, 5, time.Hour))
	for i := range 50 {
		n.put(t, fmt.Sprint("key", i%20), strings.Repeat("v", 10*i), kv.LeaseID(5*(i%2)))
	}
	if _, err := n.Snapshot(t.Context()); err != nil {
		t.Fatal(err)
	}
	n.propose(t, machine.EncodeCompact(nil, 20))
	change := machine.EncodeMembers(nil, machine.MemberChange{Op: machine.AddMember, Member: kv.Member{ID: 99, Name: "l", Learner: true}})
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	if r, err := n.ProposeConfChange(ctx, replica.ConfChange{Members: []replica.MemberChange{{Kind: replica.AddLearner, ID: 99}}, Context: change}); err != nil {
		t.Fatal(r, err)
	}
	for i := range 50 {
		n.put(t, fmt.Sprint("key", i%30), fmt.Sprint("later ", i), 0)
	}
	n.stop()
	return dir, n.hashes
}

func TestBackupAndRestore(t *testing.T) {
	dir, _ := restoreNew(t, emptyBackup(t))
	n := startMember(t, dir)
	n.propose(t, machine.EncodeGrant(nil, 5, time.Hour))
	n.put(t, "a", "1", 5)
	n.put(t, "b", "2", 0)
	n.put(t, "a", "3", 5)
	path := filepath.Join(t.TempDir(), "backup.snap")
	m, err := Save(path, func(w io.Writer) error {
		_, err := backups.Create(t.Context(), w, n)
		return err
	}, Verify)
	if err != nil {
		t.Fatal(err)
	}
	n.put(t, "a", "after the backup", 0)
	old := n.get(t, "b")
	if got, err := VerifyFile(path); err != nil || got.Index != m.Index || got.Hash != m.Hash {
		t.Errorf("VerifyFile = %+v, %v", got, err)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("got mode %v, %v, want 0600", info.Mode(), err)
	}
	if _, err := Save(path, nil, Verify); !errors.Is(err, fs.ErrExist) {
		t.Errorf("Save to an existing file: %v", err)
	}
	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink("unmounted/backup", link); err != nil {
		t.Fatal(err)
	}
	if _, err := Save(link, func(io.Writer) error { return nil }, Verify); !errors.Is(err, fs.ErrExist) {
		t.Errorf("Save to a symbolic link without a target: %v, want %v", err, fs.ErrExist)
	}
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	left, err := n.m.View().TimeToLive(5, true)
	if err != nil {
		t.Fatal(err)
	}
	dir2, r := restoreNew(t, b)
	if r.Cluster == 0xc1 || r.Members[0].ID == 7 || r.Members[0].ID == 0 || r.From.Index != m.Index {
		t.Errorf("restored %+v, want new IDs", r)
	}
	n2 := startMember(t, dir2)
	n2.put(t, "c", "4", 0)
	if k := n2.get(t, "a"); string(k.Value) != "3" || k.Lease != 5 || k.Version != 2 {
		t.Errorf("got %+v for key a", k)
	}
	if k := n2.get(t, "b"); k.ModRevision != old.ModRevision || k.CreateRevision != old.CreateRevision {
		t.Errorf("got %+v for key b, want %+v", k, old)
	}
	if k := n2.get(t, "c"); k.ModRevision != r.Status.Revision+1 {
		t.Errorf("the next revision is %d, the restored one was %d", k.ModRevision, r.Status.Revision)
	}
	got, err := n2.m.View().TimeToLive(5, true)
	if err != nil || got.Left > left.Left+time.Minute || got.Left < left.Left-time.Minute || len(got.Keys) != 1 {
		t.Errorf("got lease %+v, want %+v, %v", got, left, err)
	}
	if members := n2.m.Members(); len(members) != 1 || members[0].ID != r.Members[0].ID {
		t.Errorf("got members %+v", members)
	}
}

// After a restore with a bump, revisions are higher than those of the old cluster, and the old
// revisions are compacted. This also applies after a restart.
func TestRevisionBump(t *testing.T) {
	dir, _ := restoreNew(t, emptyBackup(t))
	n := startMember(t, dir)
	n.put(t, "a", "1", 0)
	n.put(t, "a", "2", 0)
	var b bytes.Buffer
	if _, err := backups.Create(t.Context(), &b, n); err != nil {
		t.Fatal(err)
	}
	rev := n.m.Status().Revision
	dir = filepath.Join(t.TempDir(), "data")
	if _, err := Restore(dir, bytes.NewReader(b.Bytes()), Plan{Bump: -1}); err == nil {
		t.Error("Restore accepted a negative bump")
	}
	r, err := Restore(dir, bytes.NewReader(b.Bytes()), Plan{Bump: 1000})
	if err != nil || r.Status.Revision != rev+1000 {
		t.Fatalf("%+v, %v", r, err)
	}
	for round := range kv.Revision(2) {
		n := startMember(t, dir)
		if k := n.get(t, "a"); k.ModRevision != rev && round == 0 {
			t.Errorf("got %+v for key a", k)
		}
		n.put(t, "a", "3", 0)
		if k := n.get(t, "a"); k.ModRevision != r.Status.Revision+round+1 {
			t.Errorf("got %+v for key a, the restored revision was %d", k, r.Status.Revision)
		}
		v := n.m.View()
		var compacted *kv.CompactedError
		_, err := v.Range(&kv.Range{Key: []byte("a"), Revision: rev})
		if !errors.As(err, &compacted) || compacted.Compacted != r.Status.Revision {
			t.Errorf("Range at the old revision: got %v, want ErrCompacted", err)
		}
		v.Close()
		n.stop()
		if _, err := Check(dir); err != nil {
			t.Error(err)
		}
	}
}

// Verify detects every changed bit, and missing or additional bytes.
func TestVerifyDetectsAnyChange(t *testing.T) {
	good := emptyBackup(t)
	if _, err := Verify(bytes.NewReader(good)); err != nil {
		t.Fatal(err)
	}
	for bit := range len(good) * 8 {
		bad := bytes.Clone(good)
		bad[bit/8] ^= 1 << (bit % 8)
		if m, err := Verify(bytes.NewReader(bad)); err == nil {
			t.Errorf("bit %d changed: Verify = %+v", bit, m)
		}
	}
	for n := range good {
		if _, err := Verify(bytes.NewReader(good[:n])); err == nil {
			t.Errorf("Verify accepted the first %d bytes", n)
		}
	}
	if _, err := Verify(bytes.NewReader(append(bytes.Clone(good), 0))); err == nil {
		t.Error("Verify accepted an additional byte")
	}
}

func TestRestoreIsAtomic(t *testing.T) {
	good := emptyBackup(t)
	parent := t.TempDir()
	dir := filepath.Join(parent, "data")
	for name, bad := range map[string][]byte{
		"flipped": append(bytes.Clone(good[:60]), append([]byte{good[60] ^ 1}, good[61:]...)...),
		"cut":     good[:len(good)-1],
		"longer":  append(bytes.Clone(good), 0),
		"empty":   nil,
	} {
		if _, err := Restore(dir, bytes.NewReader(bad), Plan{}); err == nil {
			t.Errorf("%s: Restore returned no error", name)
		}
		if left, err := os.ReadDir(parent); err != nil || len(left) > 0 {
			t.Fatalf("%s: files remain after an error: %v, %v", name, left, err)
		}
	}
	// A file system root and an interrupted restore contain other directories.
	for _, name := range []string{"lost+found", ".cache", filepath.Join(datadir.BuildingDir, "wal", "x")} {
		if err := os.MkdirAll(filepath.Join(dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	members := []kv.Member{{ID: 1, Name: "a"}, {ID: 2, Name: "b"}}
	if _, err := Restore(dir, bytes.NewReader(good), Plan{Cluster: 9, Members: members, Self: 1}); err != nil {
		t.Fatal(err)
	}
	if f, err := memberfile.Load(vfs.OS(), dir); err != nil || f.ID != 2 || f.Name != "b" || f.ClusterID != 9 {
		t.Errorf("got member file %+v, %v", f, err)
	}
	if left, _ := os.ReadDir(parent); len(left) != 1 {
		t.Errorf("got files %v, want only the data directory", left)
	}
	if _, err := Restore(dir, bytes.NewReader(good), Plan{}); err == nil || !strings.Contains(err.Error(), "not empty") {
		t.Errorf("Restore to a used directory: %v", err)
	}
	for _, p := range []Plan{{Members: members}, {Cluster: 1, Members: members, Self: 2}, {Cluster: 1, Members: []kv.Member{{ID: 1}, {ID: 1}}}} {
		if _, err := Restore(filepath.Join(parent, "other"), bytes.NewReader(good), p); err == nil {
			t.Errorf("Restore accepted %+v", p)
		}
	}
}

// TestRestoreWithDiskErrors lets each file system operation fail in turn.
func TestRestoreWithDiskErrors(t *testing.T) {
	good := emptyBackup(t)
	for at := 1; ; at++ {
		n := 0
		fsys := failingFS{FS: vfs.OS(), fail: func() error {
			n++
			if n == at {
				return errors.New("no space left")
			}
			return nil
		}}
		dir := filepath.Join(t.TempDir(), "data")
		_, err := restoreState(fsys, dir, loader(good), Plan{})
		_, serr := os.Stat(dir)
		if n < at {
			if err != nil || serr != nil || at < 10 {
				t.Errorf("%d operations: %v, %v", n, err, serr)
			}
			return
		}
		if serr == nil {
			if _, err := datadir.FinishReplace(vfs.OS(), dir); err != nil {
				t.Errorf("operation %d failed: FinishReplace = %v", at, err)
			}
		}
		// Errors during the preparation of spare files can be ignored.
		if _, cerr := Check(dir); err == nil && serr != nil || serr == nil && cerr != nil {
			t.Errorf("operation %d failed: restore %v, directory %v, check %v", at, err, serr, cerr)
		}
	}
}

// failingFS calls fail before operations that change names.
type failingFS struct {
	vfs.FS
	fail func() error
}

func (f failingFS) OpenFile(name string, flag int) (vfs.File, error) {
	if err := f.fail(); err != nil {
		return nil, err
	}
	return f.FS.OpenFile(name, flag)
}

func (f failingFS) Rename(a, b string) error {
	return orDo(f.fail(), func() error { return f.FS.Rename(a, b) })
}
func (f failingFS) SyncDir(d string) error {
	return orDo(f.fail(), func() error { return f.FS.SyncDir(d) })
}
func (f failingFS) MkdirAll(d string) error {
	return orDo(f.fail(), func() error { return f.FS.MkdirAll(d) })
}

func orDo(err error, f func() error) error {
	if err != nil {
		return err
	}
	return f()
}

// readTree returns the content of all files in a directory, by path.
func readTree(t testing.TB, dir string) map[string]string {
	t.Helper()
	all := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		all[path] = string(b)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func TestCheck(t *testing.T) {
	dir, hashes := newUsedDir(t)
	before := readTree(t, dir)
	r, err := Check(dir)
	if err != nil {
		t.Fatal(err)
	}
	if last := slices.Max(slices.Collect(maps.Keys(hashes))); uint64(r.Status.Applied)+5 < last || r.From < 40 {
		t.Errorf("replayed from %d to %d, the member had applied %d", r.From, r.Status.Applied, last)
	}
	if want, ok := hashes[uint64(r.Status.Applied)]; ok && want != r.Status.Hash || r.Status.Hash == 0 || r.Status.Revision < 50 {
		t.Errorf("got hash %x, want %x: %+v", r.Status.Hash, want, r.Status)
	}
	if len(r.Snapshots) != 2 || r.Log.Last < uint64(r.Status.Applied) || r.Member.ClusterID != uint64(r.Status.Cluster) {
		t.Errorf("got report %+v", r)
	}
	if !maps.Equal(before, readTree(t, dir)) {
		t.Error("Check changed the directory")
	}
}

func TestCheckDetectsDamage(t *testing.T) {
	dir, _ := newUsedDir(t)
	whole := readTree(t, dir)
	undo := func() {
		for path, b := range whole {
			if err := os.WriteFile(path, []byte(b), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	for path, b := range whole {
		if filepath.Base(path) == "reserve" {
			continue // contains no data
		}
		at := len(b) / 2
		if strings.Contains(path, "wal") {
			at = 700 // the middle contains only unused zeros
		}
		if len(strings.Trim(b, "\x00")) < 1000 && strings.Contains(path, "wal") || filepath.Base(path) == "LOCK" {
			continue // unused segment, or no data
		}
		bad := []byte(b)
		bad[at] ^= 4
		if err := os.WriteFile(path, bad, 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := Check(dir)
		var d *DamageError
		if !errors.As(err, &d) || !strings.Contains(err.Error(), filepath.Base(path)) || d.Next == "" {
			t.Errorf("%s: %v", path, err)
		}
		undo()
	}
	if _, err := Check(dir); err != nil {
		t.Errorf("after removing the damage: %v", err)
	}
}

func TestCheckOfInvalidDirectory(t *testing.T) {
	if _, err := Check(filepath.Join(t.TempDir(), "none")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("missing directory: %v", err)
	}
	dir := t.TempDir()
	if _, err := Check(dir); err == nil || !strings.Contains(err.Error(), "not a data directory") {
		t.Errorf("empty directory: %v", err)
	}
	if err := memberfile.Save(vfs.OS(), dir, memberfile.File{ID: 1}); err != nil {
		t.Fatal(err)
	}
	if r, err := Check(dir); err != nil || r.Member.ID != 1 {
		t.Errorf("member without a cluster: %+v, %v", r, err)
	}
	l, err := vfs.OS().Lock(filepath.Join(dir, "LOCK"))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Check(dir); !errors.Is(err, vfs.ErrLocked) {
		t.Errorf("running member: %v", err)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	other, _ := restoreNew(t, emptyBackup(t))
	f, err := memberfile.Load(vfs.OS(), other)
	if err != nil {
		t.Fatal(err)
	}
	f.ClusterID++
	if err := memberfile.Save(vfs.OS(), other, f); err != nil {
		t.Fatal(err)
	}
	var wrong *memberfile.ClusterError
	if _, err := Check(other); !errors.As(err, &wrong) {
		t.Errorf("snapshot of another cluster: %v", err)
	}
}

// An incomplete write after a power failure is not damage, and Check does not repair it.
func TestCheckOfIncompleteWrite(t *testing.T) {
	dir, _ := newUsedDir(t)
	n := startMember(t, dir)
	endFile := filepath.Join(dir, "wal", "end")
	endAtStart, err := os.ReadFile(endFile)
	if err != nil {
		t.Fatal(err)
	}
	n.put(t, "long", strings.Repeat("x", 10*vfs.SectorSize), 0)
	n.stop()
	if err := os.WriteFile(endFile, endAtStart, 0o600); err != nil { // a power failure records no end
		t.Fatal(err)
	}
	r, err := Check(dir)
	if err != nil {
		t.Fatal(err)
	}
	last := r.Log.Segments[0]
	for _, s := range r.Log.Segments {
		if s.Last > last.Last {
			last = s
		}
	}
	f, err := os.OpenFile(last.File, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	// The last sector of the last batch was not written.
	if _, err := f.WriteAt(make([]byte, vfs.SectorSize), last.Used-vfs.SectorSize); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	before := readTree(t, dir)
	torn, err := Check(dir)
	if err != nil || !torn.Log.Torn || torn.Status.Applied+5 < r.Status.Applied || torn.Status.Applied > r.Status.Applied {
		t.Errorf("got %v and status %+v, want %+v", err, torn.Status, r.Status)
	}
	if !maps.Equal(before, readTree(t, dir)) {
		t.Error("Check repaired the log")
	}
}
