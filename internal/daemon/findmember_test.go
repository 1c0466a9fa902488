package daemon

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
)

// With a new directory, the member could form a second cluster.
func TestMemberThatLeftAtItsStopKeepsItsDirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	dir := filepath.Join("data", "dev", "app", "old-host")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	left := memberfile.File{ID: 1, ClusterID: 2, Name: "old-host", ClusterName: "app", Left: true}
	if err := memberfile.Save(vfs.OS(), dir, left); err != nil {
		t.Fatal(err)
	}
	s, err := ForProgram(map[string]string{"cluster": "app", "secret": concord.NewSecret(), "leave-on-stop": "true"})
	if err != nil {
		t.Fatal(err)
	}
	if _, found, err := s.Locate(); err != nil || filepath.Base(found) != "old-host" {
		t.Errorf("got %s, %v", found, err)
	}
}
