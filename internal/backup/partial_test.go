package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
)

func putKeys(t *testing.T, dir string, count int) {
	n := startMember(t, dir)
	for i := range count {
		n.put(t, fmt.Sprint("k", i), "v", 0)
	}
	n.stop()
}

// checkSalvage checks that the preview reports damage, and that the recovery gives a valid
// directory with all keys.
func checkSalvage(t *testing.T, dir string, keys int) {
	t.Helper()
	found, err := Inspect(dir)
	if err != nil || len(found.Damage) == 0 || int(found.Status.Keys) != keys {
		t.Fatalf("the preview has %d of %d keys; damage %v, error %v", found.Status.Keys, keys, found.Damage, err)
	}
	_, err = Salvage(dir)
	must(t, err)
	if r, err := Check(dir); err != nil || int(r.Status.Keys) != keys {
		t.Errorf("the recovery has kept %d of %d keys: %v", r.Status.Keys, keys, err)
	}
}

func TestSalvageWithoutMemberFile(t *testing.T) {
	dir, _ := restoreNew(t, emptyBackup(t))
	putKeys(t, dir, 10)
	must(t, os.Remove(filepath.Join(dir, memberfile.Name)))
	checkSalvage(t, dir, 10)
}

func TestSalvageWithDamagedBranches(t *testing.T) {
	dir, _ := restoreNew(t, emptyBackup(t))
	putKeys(t, dir, 10)
	must(t, os.WriteFile(filepath.Join(dir, memberfile.BranchesName), []byte("{x"), 0o600))
	checkSalvage(t, dir, 10)
}

// The last write before a restart is damaged, and a snapshot covers all entries up to it.
func TestSalvageWithDamageBetweenTerms(t *testing.T) {
	dir, _ := restoreNew(t, emptyBackup(t))
	n := startMember(t, dir)
	n.put(t, "first", "v", 0)
	_, err := n.Snapshot(t.Context())
	must(t, err)
	n.stop()
	before, err := wal.Verify(vfs.OS(), filepath.Join(dir, "wal"))
	must(t, err)
	putKeys(t, dir, 10)
	var last wal.SegmentInfo
	for _, s := range before.Segments {
		if s.Used > 0 {
			last = s
		}
	}
	flipBit(t, last.File, int(last.Used)-vfs.SectorSize+20)
	checkSalvage(t, dir, 11)
}

// The log was reset to a snapshot that is damaged now. Its files still contain the entries after
// the older snapshot.
func TestSalvageKeepsEntriesAfterOlderSnapshot(t *testing.T) {
	dir, _ := restoreNew(t, emptyBackup(t))
	putKeys(t, dir, 10)
	_, err := Recover(dir, time.Time{})
	must(t, err)
	names, _ := filepath.Glob(filepath.Join(dir, "snap", "*"))
	newest := names[len(names)-1]
	info, err := os.Stat(newest)
	must(t, err)
	flipBit(t, newest, int(info.Size())/2)
	checkSalvage(t, dir, 10)
}
