package backup

import (
	"errors"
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
	logEnd := func(t testing.TB, dir string) int { // the middle of the used part
		r, err := Check(dir)
		if err != nil {
			t.Fatal(err)
		}
		return int(r.Log.Segments[0].Used / 2)
	}
	for name, c := range map[string]struct {
		harm   func(t testing.TB, dir string)
		damage int
		// Possible values of key19. The log contains the last one, the snapshot an earlier one.
		want []string
	}{
		"nothing":          {func(testing.TB, string) {}, 0, []string{"later 49"}},
		"log":              {func(t testing.TB, dir string) { flipBit(t, firstMatch(t, dir, "wal/*.wal"), logEnd(t, dir)) }, 1, []string{"later 19", strings.Repeat("v", 390), strings.Repeat("v", 190)}},
		"start of the log": {func(t testing.TB, dir string) { flipBit(t, firstMatch(t, dir, "wal/*.wal"), 3) }, 1, []string{strings.Repeat("v", 390)}},
		"no log":           {func(t testing.TB, dir string) { _ = os.RemoveAll(filepath.Join(dir, "wal")) }, 1, []string{strings.Repeat("v", 390)}},
		"no segment":       {func(t testing.TB, dir string) { _ = os.Remove(firstMatch(t, dir, "wal/*.wal")) }, 1, []string{strings.Repeat("v", 390)}},
		"identity":         {func(t testing.TB, dir string) { flipBit(t, filepath.Join(dir, memberfile.Name), 30) }, 1, []string{"later 49"}},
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
			n := start(t, dir)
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
