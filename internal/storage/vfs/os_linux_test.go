package vfs

import (
	"errors"
	"os"
	"runtime"
	"syscall"
	"testing"

	"github.com/concord-kv/concord/test/harness/need"
)

func TestFileOfAnotherUserNeedsOnlyWritePermission(t *testing.T) {
	need.Root(t)
	t.Chdir(t.TempDir())
	if err := errors.Join(os.WriteFile("file", nil, 0o600), os.Chmod("file", 0o666), os.Chmod(".", 0o755)); err != nil {
		t.Fatal(err)
	}
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread with the other user ends with this goroutine
		_ = syscall.Setfsuid(65532)
		f, err := OS().OpenFile("file", os.O_RDWR|os.O_CREATE)
		if err != nil {
			result <- err
			return
		}
		lock, err := OS().Lock("file")
		if err == nil {
			err = lock.Close()
		}
		result <- errors.Join(err, f.Close())
	}()
	if err := <-result; err != nil {
		t.Error(err)
	}
}
