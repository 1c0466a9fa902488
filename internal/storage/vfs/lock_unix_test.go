//go:build unix

package vfs

import (
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// A child process has a copy of each descriptor between its fork and its exec.
func TestLockEndsDespiteCopiedDescriptor(t *testing.T) {
	name := filepath.Join(t.TempDir(), "LOCK")
	l, err := OS().Lock(name)
	must(t, err)
	copied, err := unix.Dup(int(l.(heldLock).file.Fd()))
	must(t, err)
	defer unix.Close(copied)
	must(t, l.Close())
	l, err = OS().Lock(name)
	must(t, err)
	must(t, l.Close())
}
