package member

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// resourceUse describes what a process uses. heap and resident are in bytes.
type resourceUse struct {
	goroutines, descriptors int
	heap, resident          int64
}

func measureResources(t *testing.T) resourceUse {
	t.Helper()
	runtime.GC()
	debug.FreeOSMemory() // also what finalizers of the first one set free
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	u := resourceUse{goroutines: runtime.NumGoroutine(), heap: int64(m.HeapAlloc)}
	if runtime.GOOS != "linux" {
		return u
	}
	open, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Fatal(err)
	}
	u.descriptors = len(open)
	statm, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		t.Fatal(err)
	}
	var size, resident int64
	if _, err := fmt.Sscan(string(statm), &size, &resident); err != nil {
		t.Fatal(err)
	}
	u.resident = resident * int64(os.Getpagesize())
	return u
}

// waitReleased measures the resources until there are no more goroutines and descriptors than
// before, for at most one minute. A goroutine can still be running shortly after it has reported
// its end.
func waitReleased(t *testing.T, before resourceUse) resourceUse {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); ; {
		u := measureResources(t)
		if u.goroutines <= before.goroutines && u.descriptors <= before.descriptors || time.Now().After(deadline) {
			return u
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// TestReopenInMemory opens a member, writes a key and closes the member, 1000 times. The resources
// of the process must not grow. The data directory is in memory; TestReopenOnDisk checks the use of
// files.
func TestReopenInMemory(t *testing.T) {
	need.Long(t)
	cycles, warm := 1000, 100
	if raceEnabled {
		cycles, warm = 100, 20
	}
	files := new(vfs.Mem)
	var before resourceUse
	for i := range cycles {
		if i == warm {
			before = measureResources(t)
		}
		put := openPutClose(t, "data", i, withFS(files), SnapshotEvery(16<<10))
		if want := kv.Revision(i + 2); put.Revision != want {
			t.Fatalf("cycle %d: put at revision %d, want %d", i, put.Revision, want)
		}
	}
	after := waitReleased(t, before)
	t.Logf("after %d cycles: %+v; after %d cycles: %+v", warm, before, cycles, after)
	checkReleased(t, before, after)
	const tolerance = 8 << 20
	if after.heap > before.heap+tolerance {
		t.Errorf("heap: %d bytes, want at most %d", after.heap, before.heap+tolerance)
	}
	if after.resident > before.resident+4*tolerance {
		t.Errorf("resident memory: %d bytes, want at most %d", after.resident, before.resident+4*tolerance)
	}
}

// openPutClose opens a member, writes a key and closes the member.
func openPutClose(t *testing.T, dir string, cycle int, opts ...Option) kv.PutResult {
	t.Helper()
	n, err := openWith(t.Context(), dir, opts...)
	if err != nil {
		t.Fatalf("cycle %d: %v", cycle, err)
	}
	put, err := n.Put(t.Context(), "cycle", fmt.Sprint(cycle))
	if err := errors.Join(err, n.Close()); err != nil {
		t.Fatalf("cycle %d: %v", cycle, err)
	}
	return put
}

// checkReleased checks that a closed member has released its goroutines and file descriptors.
func checkReleased(t *testing.T, before, after resourceUse) {
	t.Helper()
	if after.goroutines > before.goroutines {
		t.Errorf("%d goroutines, want at most %d", after.goroutines, before.goroutines)
	}
	if after.descriptors > before.descriptors {
		t.Errorf("%d file descriptors, want at most %d", after.descriptors, before.descriptors)
	}
}

// TestReopenOnDisk checks that closed members leave no files open, and that the log does not grow
// with each start.
func TestReopenOnDisk(t *testing.T) {
	const cycles, warm = 30, 5
	dir := t.TempDir()
	var before resourceUse
	for i := range cycles {
		if i == warm {
			before = measureResources(t)
		}
		openPutClose(t, dir, i)
	}
	checkReleased(t, before, waitReleased(t, before))
	segments, err := filepath.Glob(filepath.Join(dir, "wal", "*.wal"))
	if err != nil {
		t.Fatal(err)
	}
	if len(segments) > 3 {
		t.Errorf("%d log files after %d cycles, want at most 3", len(segments), cycles)
	}
}

// TestFirstPutLatency measures the time from the start of a member with an empty directory to its
// first put. The goal is 100 ms. The test accepts one second in one of 50 tries, because test
// machines are busy.
func TestFirstPutLatency(t *testing.T) {
	t.Parallel()
	best := time.Hour
	tries := 0
	for ; tries < 5 || tries < 50 && best > time.Second; tries++ {
		start := time.Now()
		n, err := openWith(t.Context(), filepath.Join(t.TempDir(), "data"))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := n.Put(t.Context(), "greeting", "hello"); err != nil {
			t.Fatal(err)
		}
		best = min(best, time.Since(start))
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
	}
	t.Logf("lowest latency in %d tries: %v", tries, best)
	if best > time.Second {
		t.Errorf("lowest latency in %d tries: %v, want at most %v", tries, best, time.Second)
	}
}

// TestSyncError checks that a failed sync stops the member but not the program. Requests then
// return an error, and no acknowledged write is lost. The subtests let different syncs fail.
func TestSyncError(t *testing.T) {
	t.Parallel()
	for after := range 12 {
		t.Run(fmt.Sprintf("after %d syncs", after), func(t *testing.T) { testSyncError(t, after) })
	}
}

func testSyncError(t *testing.T, after int) {
	errSync := errors.New("the disk is broken")
	var enabled atomic.Bool
	var remaining atomic.Int64 // syncs that succeed
	remaining.Store(int64(after))
	files := &vfs.Mem{Hook: func(op vfs.Op) error {
		if enabled.Load() && op.Kind == vfs.OpSync && remaining.Add(-1) < 0 {
			return errSync
		}
		return nil
	}}
	n, err := openWith(t.Context(), "data", withFS(files))
	if err != nil {
		t.Fatal(err)
	}
	enabled.Store(true)
	acknowledged := -1
	for i := 0; ; i++ {
		_, err := n.Put(t.Context(), "k", fmt.Sprint(i))
		if err != nil {
			if kv.CodeOf(err) != kv.Unavailable {
				t.Errorf("put %d: %v, want code %v", i, err, kv.Unavailable)
			}
			break
		}
		acknowledged = i
	}
	select {
	case <-n.Done():
	case <-time.After(2 * time.Minute):
		t.Fatal("the member still runs after two minutes")
	}
	checkErr(t, "error of the member", n.Err(), errSync)
	checkErr(t, "Ready after the failure", n.Ready(t.Context()), kv.ErrClosed)
	if _, err := n.Get(t.Context(), "k", kv.Strong); kv.CodeOf(err) != kv.Unavailable {
		t.Errorf("get after the failure: %v, want code %v", err, kv.Unavailable)
	}
	_ = n.Close() // can fail because of the disk
	enabled.Store(false)
	n = open(t, "data", withFS(files))
	got, err := n.Get(t.Context(), "k", kv.Strong)
	if acknowledged < 0 && errors.Is(err, kv.ErrKeyNotFound) {
		return
	}
	if err != nil {
		t.Fatal(err)
	}
	value := -1
	if _, err := fmt.Sscan(string(got.Value), &value); err != nil {
		t.Fatal(err)
	}
	if value < acknowledged || value > acknowledged+1 {
		t.Errorf("value %d after the disk works again, want %d or %d", value, acknowledged, acknowledged+1)
	}
}

// TestDirectoryErrors checks that errors of the file system contain the next step.
func TestDirectoryErrors(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		err  error
		want string
	}{
		{fs.ErrPermission, "write permission"},
		{syscall.EROFS, "make the mount writable"},
		{syscall.EPERM, "immutable"},
		{syscall.ENOTDIR, "a file has this name"},
		{syscall.ENOSPC, "free disk space"},
		{syscall.EDQUOT, "free disk space"},
		{syscall.EMFILE, "ulimit -n"},
	} {
		files := &vfs.Mem{Hook: func(vfs.Op) error { return c.err }}
		n, err := openWith(t.Context(), "data", withFS(files))
		if err == nil {
			t.Errorf("%v: the member was opened; close: %v", c.err, n.Close())
			continue
		}
		checkErr(t, "open", err, c.err)
		if strings.Contains(err.Error(), "another") {
			t.Errorf("error %q leads away from the data", err)
		}
		for _, want := range []string{c.want, "data"} {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("error %q does not contain %q", err, want)
			}
		}
	}
}

func TestInvalidOptions(t *testing.T) {
	t.Parallel()
	peers := map[string]string{"n1": "127.0.0.1:1", "n2": "127.0.0.1:2"}
	for _, c := range []struct {
		opt  Option
		want string
	}{
		{Timing(time.Second, 2*time.Second), "at least five heartbeat intervals"},
		{Timing(time.Microsecond, time.Second), "heartbeat"},
		{Limits(kv.Limits{KeyBytes: 1 << 20}), "1 to 65536"},
		{Limits(kv.Limits{Depth: -1}), "nesting depth -1"},
		{Limits(kv.Limits{Depth: 1 << 20}), "nesting"},
		{Rejoin(), "restore a backup"},
		{Peers("127.0.0.1:1", map[string]string{"n2": "127.0.0.1:2"}), "missing in the list of peers"},
		{Peers("127.0.0.1:1", map[string]string{"n1": "nonsense"}), "HOST:PORT"},
		{Peers("127.0.0.1:1", map[string]string{"n1": "127.0.0.1:1", "n2": "127.0.0.1:1"}), "the same address"},
		{Peers("", peers), "peer address"},
	} {
		n, err := openWith(t.Context(), t.TempDir(), c.opt)
		if err == nil {
			t.Errorf("no error, want one that contains %q; close: %v", c.want, n.Close())
			continue
		}
		if kv.CodeOf(err) != kv.InvalidArgument {
			t.Errorf("error %q has code %v, want %v", err, kv.CodeOf(err), kv.InvalidArgument)
		}
		if !strings.Contains(err.Error(), c.want) {
			t.Errorf("error %q does not contain %q", err, c.want)
		}
	}
	if _, err := openWith(t.Context(), ""); kv.CodeOf(err) != kv.InvalidArgument {
		t.Errorf("open without a data directory: %v, want code %v", err, kv.InvalidArgument)
	}
}
