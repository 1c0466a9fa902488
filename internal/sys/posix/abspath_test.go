//go:build unix

package posix

import (
	"errors"
	"os"
	"testing"
)

func TestWorkingDirectoryBehindALink(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	err := errors.Join(os.MkdirAll("releases/1", 0o700), os.Mkdir("releases/data", 0o700), os.Symlink("releases/1", "current"))
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir + "/current")
	path := AbsPath("../data")
	t.Chdir(dir)
	if _, err := os.Stat(path); err != nil {
		t.Error(err)
	}
}
