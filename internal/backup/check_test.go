package backup

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
)

func TestCheckReportsWhatAStartRefuses(t *testing.T) {
	master, _ := newUsedDir(t)
	for want, damage := range map[string]func(dir string) error{
		"wal directory with the log is missing": func(dir string) error {
			return errors.Join(os.RemoveAll(filepath.Join(dir, "wal")), os.RemoveAll(filepath.Join(dir, "snap")))
		},
		"lacks entries that this member has acknowledged": func(dir string) error {
			f, err := memberfile.Load(vfs.OS(), dir)
			f.LogLost = true
			return errors.Join(err, memberfile.Save(vfs.OS(), dir, f))
		},
		"a single member needs a backup": func(dir string) (err error) {
			snapshots, _ := filepath.Glob(filepath.Join(dir, "snap", "*"))
			for _, path := range snapshots {
				err = errors.Join(err, os.Truncate(path, 10))
			}
			return err
		},
		"'rejoin: true'":         func(dir string) error { return os.RemoveAll(filepath.Join(dir, "wal")) },
		"member.json is missing": func(dir string) error { return os.Remove(filepath.Join(dir, memberfile.Name)) },
		"branches.json is damaged": func(dir string) error {
			return os.WriteFile(filepath.Join(dir, memberfile.BranchesName), []byte("{"), 0o600)
		},
	} {
		dir := filepath.Join(t.TempDir(), "d")
		if err := errors.Join(os.CopyFS(dir, os.DirFS(master)), damage(dir)); err != nil {
			t.Fatal(err)
		}
		if r, err := Check(dir); len(r.Damage) == 0 || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want the damage %q", err, want)
		}
	}
}
