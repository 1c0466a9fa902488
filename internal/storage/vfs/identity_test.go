package vfs

import (
	"errors"
	"io/fs"
	"path"
	"testing"
)

func TestIdentityFollowsTheDirectory(t *testing.T) {
	root := t.TempDir()
	for name, fsys := range map[string]FS{"real": OS(), "memory": new(Mem)} {
		dir, moved := path.Join(root, "dir"), path.Join(root, "moved")
		identify := func(after error, name string) Identity {
			t.Helper()
			id, err := Identify(fsys, name)
			if err := errors.Join(after, err); err != nil {
				t.Fatal(err)
			}
			return id
		}
		first := identify(fsys.MkdirAll(dir), dir)
		if !first.Same(identify(fsys.Rename(dir, moved), moved)) {
			t.Errorf("%s: a rename has changed the identity", name)
		}
		missing, err := Identify(fsys, dir)
		if !errors.Is(err, fs.ErrNotExist) || missing.IsKnown() || missing.Same(missing) || first.Same(missing) {
			t.Errorf("%s: a missing directory has the identity %v (error: %v)", name, missing, err)
		}
		if first.Same(identify(fsys.MkdirAll(dir), dir)) {
			t.Errorf("%s: a new directory has the identity of the old one", name)
		}
	}
}
