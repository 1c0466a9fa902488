package member

import (
	"context"
	"runtime"
	"testing"

	"github.com/concord-kv/concord/internal/member/memlimit"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

// TestLargeValuesReplaceHistory writes a large value many times. The old revisions must not prevent
// a write.
func TestLargeValuesReplaceHistory(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		n := open(t, "data", withFS(new(vfs.Mem)), MemoryLimit(memlimit.Min), withHeap(func() int64 { return 0 }))
		value := make([]byte, 12<<20)
		for i := range 8 {
			if _, err := kv.Put(t.Context(), n, "large", value); err != nil {
				t.Fatalf("put %d of %d bytes: %v", i, len(value), err)
			}
			if _, err := n.Put(t.Context(), "small", "x"); err != nil {
				t.Fatalf("small put after put %d: %v", i, err)
			}
		}
		_, err := kv.Put(t.Context(), n, "other", make([]byte, 40<<20))
		checkErr(t, "value that never fits", err, kv.ErrNoMemory)
	})
}

// TestCanceledUpload checks that a canceled write of a large value leaves no pieces in memory.
func TestCanceledUpload(t *testing.T) {
	t.Parallel()
	n := open(t, "data", withFS(new(vfs.Mem)))
	value := make([]byte, 60<<20)
	for range 10 { // a write can end before it is canceled
		ctx, cancel := context.WithCancel(t.Context())
		result := make(chan error, 1)
		go func() {
			_, err := kv.Put(ctx, n, "large", value)
			result <- err
		}()
		for n.machine.UploadBytes() == 0 && len(result) == 0 {
			runtime.Gosched()
		}
		cancel()
		if err := <-result; err != nil {
			poll.Until(t, "the pieces are removed", func() bool { return n.machine.UploadBytes() == 0 })
			return
		}
	}
	t.Error("no write was canceled in time")
}
