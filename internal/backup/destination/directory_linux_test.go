package destination

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

// TestDirectoryOfAGroup checks that members with different user IDs can share a directory, but only
// if its mode says so.
func TestDirectoryOfAGroup(t *testing.T) {
	for _, c := range []struct{ root, dirs, file fs.FileMode }{
		{fs.ModeSetgid | 0o775, groupDir, 0o640},
		{fs.ModeSetgid | 0o755, 0o700, 0o600},
		{0o777, 0o700, 0o600},
	} {
		root := t.TempDir()
		must(t, os.Chmod(root, c.root))
		store, err := Open(root, Options{})
		must(t, err)
		must(t, put(t, store, "cluster/full/object", []byte("x")))
		for name, want := range map[string]fs.FileMode{"cluster": c.dirs, "cluster/full": c.dirs, "cluster/full/object": c.file} {
			info, err := os.Stat(filepath.Join(root, name))
			must(t, err)
			if got := info.Mode() &^ fs.ModeDir; got != want {
				t.Errorf("%s in a root with the mode %v: got %v, want %v", name, c.root, got, want)
			}
		}
	}
}
