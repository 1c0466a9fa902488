package posix

import (
	"errors"
	"net"
	"os"
	"runtime"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// createFiles changes to a new directory with files that contain their names.
func createFiles(t *testing.T, names ...string) {
	t.Helper()
	t.Chdir(t.TempDir())
	for _, name := range names {
		if err := os.WriteFile(name, []byte(name), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// If Wine permitted these renames, the other tests would say nothing about Windows.
func TestOnlyWindowsProtectsOpenFiles(t *testing.T) {
	createFiles(t, "open", "closed")
	f, err := os.Open("open")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for _, err := range []error{os.Rename("closed", "open"), os.Rename("open", "new")} {
		if (err != nil) != (runtime.GOOS == "windows") {
			t.Errorf("rename on %s: %v, want an error only on Windows", runtime.GOOS, err)
		}
	}
}

func TestOpenFileSurvivesRenameAndRemoval(t *testing.T) {
	createFiles(t, "old")
	f, err := OpenFile("old", os.O_RDWR)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err := errors.Join(Rename("old", "new"), os.Remove("new")); err != nil {
		t.Fatal(err)
	}
	content := make([]byte, 3)
	if _, err := f.ReadAt(content, 0); err != nil || string(content) != "old" {
		t.Errorf("read %q, %v, want old", content, err)
	}
}

func TestOpenFlags(t *testing.T) {
	createFiles(t, "file")
	for _, c := range []struct {
		name    string
		flag    int
		err     error
		content string
	}{
		{name: "missing", flag: os.O_RDWR, err: os.ErrNotExist},
		{name: "missing", flag: os.O_RDWR | os.O_CREATE | os.O_EXCL},
		{name: "file", flag: os.O_RDWR | os.O_CREATE | os.O_EXCL, err: os.ErrExist, content: "file"},
		{name: "file", flag: os.O_RDWR | os.O_CREATE, content: "file"},
		{name: "file", flag: os.O_WRONLY | os.O_CREATE | os.O_TRUNC},
	} {
		f, err := OpenFile(c.name, c.flag)
		if err == nil {
			err = f.Close()
		}
		content, _ := os.ReadFile(c.name)
		if !errors.Is(err, c.err) || string(content) != c.content {
			t.Errorf("open %s with %#x: %q, %v, want %q, %v", c.name, c.flag, content, err, c.content, c.err)
		}
	}
}

func TestRenameReplacesFileWithReader(t *testing.T) {
	createFiles(t, "old", "new")
	synctest.Test(t, func(t *testing.T) {
		reader, err := os.Open("old")
		if err != nil {
			t.Fatal(err)
		}
		defer reader.Close()
		defer time.AfterFunc(time.Second, func() { _ = reader.Close() }).Stop()
		if err := Rename("new", "old"); err != nil {
			t.Error(err)
		}
	})
}

func TestAddressInUse(t *testing.T) {
	first, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer first.Close()
	_, err = net.Listen("tcp", first.Addr().String())
	if !IsError(err, syscall.EADDRINUSE) || IsError(err, syscall.ENOSPC) {
		t.Errorf("got %v, want only %v", err, syscall.EADDRINUSE)
	}
}
