package lastgood

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/concord-kv/concord/internal/keys/keymirror"
	"github.com/concord-kv/concord/kv"
)

func TestReadOnly(t *testing.T) {
	if os.Geteuid() == 0 { // modes do not restrict root
		become := func(user int) {
			if err := syscall.Seteuid(user); err != nil {
				t.Fatal(err)
			}
		}
		t.Setenv("TMPDIR", "/tmp")
		become(65534)
		defer become(0)
	}
	f := newFixture(t)
	expect := func(what string, want bool) {
		if err := f.cache.Fallback(t.Context(), kv.ErrNoLeader, func(*keymirror.Snapshot) error { return nil }); (err == nil) != want {
			t.Errorf("%s: error %v; want usable = %t", what, err, want)
		}
	}
	f.must(os.Chmod(filepath.Dir(f.path), 0o500))
	defer func() { f.must(os.Chmod(filepath.Dir(f.path), 0o700)) }()
	f.must(os.Chmod(f.path, 0o400))
	expect("read-only file", false)
	f.must(os.Chmod(f.path, 0o600))
	f.save()
	expect("failed save of the same keys", true)
	f.cache.Save(keymirror.NewSnapshot(f))
	expect("failed save of other keys", false)
}
