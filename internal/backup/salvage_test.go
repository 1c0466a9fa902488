package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/kv"
)

// flipBit changes a bit of a file.
func flipBit(t testing.TB, path string, at int) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	b[at] ^= 4
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

// firstMatch returns the first file in dir that matches pattern.
func firstMatch(t testing.TB, dir, pattern string) string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, pattern))
	if err != nil || len(names) == 0 {
		t.Fatal(names, err)
	}
	return names[0]
}

// TestSalvage damages a directory in several ways. The data before the damage is recovered
// completely, and the new member can run.
func TestSalvage(t *testing.T) {
	logEnd := func(t testing.TB, dir string) int {
		r, err := Check(dir)
		if err != nil {
			t.Fatal(err)
		}
		return int(r.Log.Segments[0].Used)
	}
	for name, c := range map[string]struct {
		harm   func(t testing.TB, dir string)
		damage int
		// Possible values of key19. The log contains the last one, the snapshot an earlier one.
		want []string
	}{
		"nothing":                 {func(testing.TB, string) {}, 0, []string{"later 49"}},
		"log before the snapshot": {func(t testing.TB, dir string) { flipBit(t, firstMatch(t, dir, "wal/*.wal"), logEnd(t, dir)/4) }, 1, []string{"later 49"}},
		"log after the snapshot":  {func(t testing.TB, dir string) { flipBit(t, firstMatch(t, dir, "wal/*.wal"), logEnd(t, dir)-10*512) }, 1, []string{"later 19"}},
		"start of the log":        {func(t testing.TB, dir string) { flipBit(t, firstMatch(t, dir, "wal/*.wal"), 3) }, 1, []string{strings.Repeat("v", 390)}},
		"no log":                  {func(t testing.TB, dir string) { _ = os.RemoveAll(filepath.Join(dir, "wal")) }, 1, []string{strings.Repeat("v", 390)}},
		"no segment":              {func(t testing.TB, dir string) { _ = os.Remove(firstMatch(t, dir, "wal/*.wal")) }, 1, []string{strings.Repeat("v", 390)}},
		"identity":                {func(t testing.TB, dir string) { flipBit(t, filepath.Join(dir, memberfile.Name), 30) }, 1, []string{"later 49"}},
	} {
		t.Run(name, func(t *testing.T) {
			dir, _ := newUsedDir(t)
			c.harm(t, dir)
			before := readTree(t, dir)
			found, err := Inspect(dir)
			if err != nil || len(found.Damage) != c.damage || found.RenamedTo != "" {
				t.Fatalf("Inspect = %+v, %v", found, err)
			}
			if after := readTree(t, dir); !maps.Equal(before, after) {
				t.Fatal("Inspect changed the directory")
			}
			clock := kv.Revision(time.Now().UnixMicro())
			s, err := Salvage(dir)
			if err != nil || s.Status.Revision < clock || s.RenamedTo != dir+".aside-1" || s.Last != found.Last {
				t.Fatalf("Salvage = %+v, %v; Inspect = %+v", s, err, found)
			}
			if old, after := relative(before, dir), readTree(t, s.RenamedTo); len(after) != len(old) {
				t.Errorf("the renamed directory has %d files, want %d", len(after), len(old))
			}
			if _, err := Check(dir); err != nil {
				t.Error(err)
			}
			n := startMember(t, dir)
			if got := string(n.get(t, "key19").Value); !slices.Contains(c.want, got) {
				t.Errorf("got %q for key19", got)
			}
			n.put(t, "after", "it", 0)
			n.stop()
		})
	}
}

// Without a valid snapshot, Salvage fails and changes nothing.
func TestSalvageWithoutSnapshot(t *testing.T) {
	dir, _ := newUsedDir(t)
	names, _ := filepath.Glob(filepath.Join(dir, "snap", "*"))
	for _, name := range names {
		flipBit(t, name, 100)
	}
	before := readTree(t, dir)
	if _, err := Salvage(dir); err == nil || !strings.Contains(err.Error(), "backup restore") {
		t.Error(err)
	}
	if after := readTree(t, dir); !maps.Equal(before, after) {
		t.Error("Salvage changed the directory")
	}
	if _, err := Salvage(filepath.Join(dir, "none")); !errors.Is(err, fs.ErrNotExist) {
		t.Error(err)
	}
}

func TestSalvageKeepsTheLogAfterDamageThatASnapshotCovers(t *testing.T) {
	dir, _ := restoreNew(t, emptyBackup(t))
	n := startMember(t, dir)
	for range 30 { // fills two segments
		n.put(t, "large", strings.Repeat("v", 100<<10), 0)
	}
	meta, err := n.Snapshot(t.Context())
	must(t, err)
	for i := range 100 {
		n.put(t, fmt.Sprint("later", i), "1", 0)
	}
	n.stop()
	r, err := Check(dir)
	must(t, err)
	oldest := r.Log.Segments[0]
	if oldest.Last >= meta.Index {
		t.Fatalf("the snapshot %d does not cover the oldest segment: %+v", meta.Index, oldest)
	}
	flipBit(t, oldest.File, int(oldest.Used/2))
	found, err := Inspect(dir)
	must(t, err)
	if found.Status.Keys != 101 || found.Last != r.Log.Last || len(found.Damage) != 1 {
		t.Errorf("a bit in the entries %d to %d costs the intact entries %d to %d: %d of 101 keys remain",
			oldest.First, oldest.Last, meta.Index+1, r.Log.Last, found.Status.Keys)
	}
}

// Check, Inspect and Recover agree about directories that have lost files.
func TestLostFilesAreDamage(t *testing.T) {
	master, _ := newUsedDir(t)
	newest := func(dir string) string {
		names, _ := filepath.Glob(filepath.Join(dir, "snap", "*"))
		return names[len(names)-1]
	}
	for name, harm := range map[string]func(dir string) error{
		"log":       func(dir string) error { return os.RemoveAll(filepath.Join(dir, "wal")) },
		"snapshots": func(dir string) error { return os.RemoveAll(filepath.Join(dir, "snap")) },
		"gap": func(dir string) error {
			_, err := Recover(dir, time.Time{})
			return errors.Join(err, os.Remove(newest(dir)))
		},
		"older copy of the log": func(dir string) error {
			n := startMember(t, copyOf(t, dir))
			n.put(t, "later", "1", 0)
			receiveSnapshot(t, n, dir)
			n.stop()
			return nil
		},
	} {
		dir := copyOf(t, master)
		must(t, harm(dir))
		r, err := Check(dir)
		if damage, ok := errors.AsType[*DamageError](err); !ok || damage.Next != nextRejoin || len(r.Damage) != 1 {
			t.Errorf("%s: Check returned %v", name, err)
		}
		if found, _ := Inspect(dir); len(found.Damage) != 1 {
			t.Errorf("%s: Inspect reports the damage %v", name, found.Damage)
		}
		if _, err := Recover(dir, time.Time{}); !errors.Is(err, kv.ErrCorrupt) {
			t.Errorf("%s: Recover returned %v", name, err)
		}
	}
}

func TestKnownLossIsDamage(t *testing.T) {
	dir, _ := restoreNew(t, emptyBackup(t))
	changeMemberFile(t, dir, func(f *memberfile.File) { f.LogLost = true })
	found, err := Inspect(dir)
	if err != nil || len(found.Damage) != 1 {
		t.Fatalf("Inspect reports the damage %v and the error %v", found.Damage, err)
	}
	_, err = Salvage(dir)
	must(t, err)
	if after, err := Inspect(dir); err != nil || len(after.Damage) > 0 || after.Member.ID == found.Member.ID {
		t.Errorf("after the recovery: %+v, %v", after, err)
	}
}
