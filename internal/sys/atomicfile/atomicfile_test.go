package atomicfile

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func expectFile(t *testing.T, path, content string, mode fs.FileMode, errs ...error) {
	t.Helper()
	data, _ := os.ReadFile(path)
	all, _ := os.ReadDir(filepath.Dir(path))
	info, err := os.Stat(path)
	if err := errors.Join(append(errs, err)...); err != nil {
		t.Fatal(err)
	}
	if string(data) != content || info.Mode() != mode || len(all) != 1 {
		t.Errorf("got %q with the mode %v, and the files %v; want %q with %v alone", data, info.Mode(), all, content, mode)
	}
}

func TestReplace(t *testing.T) {
	path, link := filepath.Join(t.TempDir(), "file"), filepath.Join(t.TempDir(), "link")
	expectFile(t, path, "1", 0o600, Replace(path, []byte("1")))
	expectFile(t, path, "2", 0o664, os.Chmod(path, 0o664), os.Symlink(path, link), Replace(link, []byte("2")))
	expectFile(t, path, "3", 0o600, ReplaceSecret(link, []byte("3")))
	if err := Write(path, Options{}, func(*os.File) error { return io.ErrShortWrite }); !errors.Is(err, io.ErrShortWrite) {
		t.Errorf("got %v, want the error of the write", err)
	}
	expectFile(t, path, "3", 0o600)
}

// The first writer must not publish the incomplete temporary file of the second.
func TestSecondWriter(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	err := Write(path, Options{Suffix: ".tmp"}, func(f *os.File) error {
		return errors.Join(os.Remove(f.Name()), os.WriteFile(f.Name(), []byte("half"), 0o600))
	})
	if !errors.Is(err, errSecondWriter) {
		t.Errorf("got %v, want errSecondWriter", err)
	}
	expectFile(t, path+".tmp", "half", 0o600)
}
