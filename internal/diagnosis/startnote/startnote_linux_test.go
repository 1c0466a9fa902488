package startnote

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/need"
)

func TestWriteFollowsNoLink(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	target := filepath.Join(t.TempDir(), "other")
	if err := os.Mkdir(filepath.Dir(ownPath(noteName)), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(target, ownPath(noteName)); err != nil {
		t.Fatal(err)
	}
	Write("n1", t.TempDir(), "", "cause")
	if _, err := os.Stat(target); err == nil {
		t.Error("the note was written to the target of the link")
	}
}

func TestRootWritesNothingIntoTheHomeOfAnotherUser(t *testing.T) {
	need.Root(t)
	home := t.TempDir()
	if err := os.Chown(home, 1, -1); err != nil {
		t.Fatal(err)
	}
	t.Setenv("XDG_CACHE_HOME", filepath.Join(home, ".cache"))
	Write("n1", t.TempDir(), "", "cause")
	if files, _ := os.ReadDir(home); len(files) > 0 {
		t.Errorf("got %v", files)
	}
}

func TestLinkedLogIsNotRead(t *testing.T) {
	link := filepath.Join(t.TempDir(), "log")
	if err := errors.Join(os.WriteFile(link+".other", []byte("secret"), 0o600), os.Symlink(link+".other", link)); err != nil {
		t.Fatal(err)
	}
	if got := endOfFile(link); got != "" {
		t.Errorf("got %q", got)
	}
}

func TestNoteFromTheFutureIsIgnored(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	if err := write(ownPath(noteName), Note{Cause: "future", Time: time.Now().Add(time.Hour)}); err != nil {
		t.Fatal(err)
	}
	if n := Latest(); n.Cause == "future" {
		t.Errorf("got %+v", n)
	}
}
