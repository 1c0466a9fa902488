package keyfiles_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/config/keyfiles"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// writeAndCheckOwner writes the file "secret", which must then have the given owner.
func writeAndCheckOwner(t *testing.T, write func([]configfile.Entry, kv.Revision) error, dir string, user, group int) {
	t.Helper()
	writeErr := write([]configfile.Entry{{Key: "secret", Value: []byte("1")}}, 1)
	info, err := os.Stat(filepath.Join(dir, "secret"))
	if err = errors.Join(writeErr, err); err != nil {
		t.Fatal(err)
	}
	if u, g, _ := vfs.Owner(info); u != user || g != group {
		t.Errorf("the owner is %d:%d, want %d:%d", u, g, user, group)
	}
}

func TestOmittedOwnerLosesAccess(t *testing.T) {
	need.Root(t)
	user, group := 1234, 1234
	var f keyfiles.Files
	for _, write := range []func([]configfile.Entry, kv.Revision) error{f.Replace, f.Switch} {
		f = keyfiles.Files{Dir: t.TempDir(), Access: atomicfile.Access{UID: &user, GID: &group}}
		writeAndCheckOwner(t, write, f.Dir, user, group)
		f.Access = atomicfile.Access{UID: &user}
		writeAndCheckOwner(t, write, f.Dir, user, os.Getegid())
		f.Access = atomicfile.Access{}
		writeAndCheckOwner(t, write, f.Dir, os.Geteuid(), os.Getegid())
	}
}

func TestFilesInheritTheGroupOfASetgidDirectory(t *testing.T) {
	need.Root(t)
	f := keyfiles.Files{Dir: t.TempDir(), Access: atomicfile.Access{Mode: new(fs.FileMode(0o640))}}
	const group = 1234
	if err := errors.Join(os.Chown(f.Dir, -1, group), os.Chmod(f.Dir, 0o750|fs.ModeSetgid)); err != nil {
		t.Fatal(err)
	}
	writeAndCheckOwner(t, f.Replace, f.Dir, os.Geteuid(), group)
}
