package vfs

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// lockEnv is an environment variable with a file name. If it is set, the test binary
// locks this file and waits. See TestLock.
const lockEnv = "VFS_TEST_LOCK"

func TestMain(m *testing.M) {
	if name := os.Getenv(lockEnv); name != "" {
		if _, err := OS().Lock(name); err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
		fmt.Println("locked")
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}
	goleak.VerifyTestMain(m)
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func writeString(t testing.TB, f File, s string, off int64) {
	t.Helper()
	n, err := f.WriteAt([]byte(s), off)
	if err != nil || n != len(s) {
		t.Fatalf("wrote %d of %d bytes: %v", n, len(s), err)
	}
}

func content(t testing.TB, f File) string {
	t.Helper()
	size, err := f.Size()
	must(t, err)
	b := make([]byte, size)
	if _, err := f.ReadAt(b, 0); err != nil && err != io.EOF {
		t.Fatal(err)
	}
	return string(b)
}

// TestContract tests both file systems with the same operations.
func TestContract(t *testing.T) {
	for name, f := range map[string]FS{"os": OS(), "mem": &Mem{}} {
		t.Run(name, func(t *testing.T) {
			root := "root"
			if name == "os" {
				root = t.TempDir()
			}
			testContract(t, f, filepath.Join(root, "a", "b"))
		})
	}
}

func testContract(t *testing.T, fsys FS, dir string) {
	must(t, fsys.MkdirAll(dir))
	must(t, fsys.MkdirAll(dir))
	x, y := filepath.Join(dir, "x"), filepath.Join(dir, "y")
	if _, err := fsys.OpenFile(x, os.O_RDWR); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("got error %v, want %v", err, fs.ErrNotExist)
	}
	if _, err := fsys.ReadDir(filepath.Join(dir, "none")); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("got error %v, want %v", err, fs.ErrNotExist)
	}
	f, err := fsys.OpenFile(x, os.O_RDWR|os.O_CREATE)
	must(t, err)
	if _, err := fsys.OpenFile(x, os.O_RDWR|os.O_CREATE|os.O_EXCL); !errors.Is(err, fs.ErrExist) {
		t.Fatalf("got error %v, want %v", err, fs.ErrExist)
	}
	if err := fsys.MkdirAll(x); !errors.Is(err, syscall.ENOTDIR) {
		t.Fatalf("got error %v, want %v", err, syscall.ENOTDIR)
	}
	must(t, f.Allocate(0, 10))
	writeString(t, f, "abc", 8)
	must(t, f.Sync())
	if got, want := content(t, f), "\x00\x00\x00\x00\x00\x00\x00\x00abc"; got != want {
		t.Fatalf("the file contains %q, want %q", got, want)
	}
	must(t, f.Truncate(9))
	must(t, f.Truncate(12))
	if got, want := content(t, f), "\x00\x00\x00\x00\x00\x00\x00\x00a\x00\x00\x00"; got != want {
		t.Fatalf("after two truncations the file contains %q, want %q", got, want)
	}
	if n, err := f.ReadAt(make([]byte, 4), 10); n != 2 || err != io.EOF {
		t.Fatalf("ReadAt across the end returned %d, %v; want 2, EOF", n, err)
	}
	must(t, fsys.Rename(x, y))
	must(t, fsys.SyncDir(dir))
	names, err := fsys.ReadDir(dir)
	must(t, err)
	if !slices.Equal(names, []string{"y"}) {
		t.Fatalf("the directory contains %v, want only y", names)
	}
	must(t, fsys.Remove(y))
	if got := content(t, f); len(got) != 12 {
		t.Fatalf("an open file that was removed has %d bytes, want 12", len(got))
	}
	must(t, f.Close())
	if err := fsys.Remove(y); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("got error %v, want %v", err, fs.ErrNotExist)
	}
	l, err := fsys.Lock(x)
	must(t, err)
	if _, err := fsys.Lock(x); !errors.Is(err, ErrLocked) {
		t.Fatalf("got error %v, want %v", err, ErrLocked)
	}
	must(t, l.Close())
	l, err = fsys.Lock(x)
	must(t, err)
	must(t, l.Close())
}

// TestExchange exchanges two directories, if the file system supports it.
func TestExchange(t *testing.T) {
	a, b := filepath.Join(t.TempDir(), "a"), filepath.Join(t.TempDir(), "b")
	for _, dir := range []string{a, b} {
		must(t, OS().MkdirAll(filepath.Join(dir, "was "+filepath.Base(dir))))
	}
	want := []string{"was b"}
	if err := Exchange(OS(), a, b); errors.Is(err, errors.ErrUnsupported) {
		want = []string{"was a"}
	} else {
		must(t, err)
	}
	names, err := OS().ReadDir(a)
	must(t, err)
	if !slices.Equal(names, want) {
		t.Errorf("directory a contains %v, want %v", names, want)
	}
	if err := Exchange(OS(), a, b+"x"); !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("got error %v, want %v", err, errors.ErrUnsupported)
	}
	if err := Exchange(&Mem{}, a, b); !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("got error %v, want %v", err, errors.ErrUnsupported)
	}
}

// TestLock locks a file in another process. The error must contain the process ID, and
// the end of the process must release the lock.
func TestLock(t *testing.T) {
	name := filepath.Join(t.TempDir(), "LOCK")
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), lockEnv+"="+name)
	in, err := cmd.StdinPipe()
	must(t, err)
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil || line != "locked\n" {
		t.Fatalf("the other process printed %q, %v; want locked", line, err)
	}
	_, err = OS().Lock(name)
	var le *LockedError
	if !errors.As(err, &le) || le.PID != cmd.Process.Pid || !strings.Contains(err.Error(), fmt.Sprint(le.PID)) {
		t.Errorf("got error %v, want a LockedError with process ID %d", err, cmd.Process.Pid)
	}
	// In another container, the process can have the ID of this process.
	must(t, os.WriteFile(name, fmt.Append(nil, os.Getpid()), 0o600))
	if _, err := OS().Lock(name); err == nil || !strings.Contains(err.Error(), "another process") {
		t.Errorf("got error %v, want one that names another process", err)
	}
	must(t, cmd.Process.Kill())
	_ = in.Close()
	_ = cmd.Wait()
	l, err := OS().Lock(name)
	must(t, err)
	if _, err := OS().Lock(name); err == nil || !strings.Contains(err.Error(), "this process") {
		t.Errorf("got error %v, want one that names this process", err)
	}
	must(t, l.Close())
}

// TestCrashSectors checks that a crash leaves each sector with either old or new data,
// in many combinations, and that synced data remains.
func TestCrashSectors(t *testing.T) {
	mixtures := make(map[string]bool)
	for seed := range uint64(500) {
		m := &Mem{}
		f, err := m.OpenFile("f", os.O_RDWR|os.O_CREATE)
		must(t, err)
		must(t, m.SyncDir("."))
		writeString(t, f, strings.Repeat("a", 4*SectorSize), 0)
		must(t, f.Sync())
		writeString(t, f, strings.Repeat("b", 3*SectorSize), SectorSize/2)
		writeString(t, f, strings.Repeat("c", SectorSize), 0)
		m.Crash(rand.New(rand.NewPCG(seed, 0)))
		if _, err := f.WriteAt([]byte("x"), 0); !errors.Is(err, fs.ErrClosed) {
			t.Fatal("a handle is still valid after the crash")
		}
		b, err := m.ReadFile("f")
		must(t, err)
		if len(b) != 4*SectorSize {
			t.Fatalf("the file has %d bytes, want %d", len(b), 4*SectorSize)
		}
		var mix []byte
		for i := 0; i < len(b); i += SectorSize {
			s := b[i : i+SectorSize]
			half := bytes.Repeat(s[:1], SectorSize/2)
			if !bytes.Equal(s[:SectorSize/2], half) {
				t.Fatal("a sector contains both old and new data")
			}
			mix = append(mix, s[0], s[SectorSize-1])
		}
		// Sector 0 was written twice, so it has three possible contents.
		if first := string(mix[:2]); first != "aa" && first != "ab" && first != "cc" {
			t.Fatalf("sector 0 is %q, want aa, ab or cc", first)
		}
		mixtures[string(mix)] = true
	}
	if len(mixtures) < 20 {
		t.Errorf("only %d different combinations, want at least 20", len(mixtures))
	}
}

// TestCrashNames checks that unsynced changes of file names survive a crash only
// sometimes, and that a rename is atomic.
func TestCrashNames(t *testing.T) {
	seen := make(map[string]int)
	for seed := range uint64(300) {
		m := &Mem{}
		for _, name := range []string{"keep", "old"} {
			f, err := m.OpenFile(name, os.O_RDWR|os.O_CREATE)
			must(t, err)
			writeString(t, f, name, 0)
			must(t, f.Sync())
		}
		must(t, m.SyncDir("."))
		must(t, m.Rename("old", "new"))
		_, err := m.OpenFile("late", os.O_RDWR|os.O_CREATE)
		must(t, err)
		m.Crash(rand.New(rand.NewPCG(seed, 0)))
		names, err := m.ReadDir(".")
		must(t, err)
		seen[strings.Join(names, " ")]++
	}
	for _, want := range []string{"keep old", "keep new", "keep late old", "keep late new"} {
		if seen[want] == 0 {
			t.Errorf("no crash produced the files %q, only %v", want, seen)
		}
		delete(seen, want)
	}
	if len(seen) > 0 {
		t.Errorf("unexpected files after a crash: %v", seen)
	}
}

// TestFailedSync checks that data of a failed sync is only in the cache until it is
// written again, even if a later sync succeeds.
func TestFailedSync(t *testing.T) {
	lost := 0
	for seed := range uint64(50) {
		fail := false
		m := &Mem{Hook: func(op Op) error {
			if fail && op.Kind == OpSync {
				return syscall.EIO
			}
			return nil
		}}
		f, err := m.OpenFile("f", os.O_RDWR|os.O_CREATE)
		must(t, err)
		must(t, m.SyncDir("."))
		must(t, f.Allocate(0, 2*SectorSize))
		must(t, f.Sync())
		writeString(t, f, strings.Repeat("x", 2*SectorSize), 0)
		fail = true
		if err := f.Sync(); !errors.Is(err, syscall.EIO) {
			t.Fatalf("got error %v, want %v", err, syscall.EIO)
		}
		fail = false
		writeString(t, f, strings.Repeat("y", SectorSize), SectorSize)
		must(t, f.Sync())
		m.Kill()
		if _, err := f.Size(); !errors.Is(err, fs.ErrClosed) {
			t.Fatal("a handle is still valid after the end of the process")
		}
		if b, err := m.ReadFile("f"); err != nil || b[0] != 'x' {
			t.Fatal("the cache has lost data at the end of the process")
		}
		m.Crash(rand.New(rand.NewPCG(seed, 0)))
		b, err := m.ReadFile("f")
		must(t, err)
		if b[SectorSize] != 'y' {
			t.Fatal("data that was written again and synced is lost")
		}
		if b[0] == 0 {
			lost++
		}
	}
	if lost == 0 || lost == 50 {
		t.Errorf("the data of the failed sync was lost in %d of 50 crashes, want some but not all", lost)
	}
}

func TestCapacity(t *testing.T) {
	m := &Mem{Capacity: 4 * pageSize}
	f, err := m.OpenFile("f", os.O_RDWR|os.O_CREATE)
	must(t, err)
	must(t, f.Allocate(0, 3*pageSize))
	g, err := m.OpenFile("g", os.O_RDWR|os.O_CREATE)
	must(t, err)
	if err := g.Allocate(0, 2*pageSize); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("got error %v, want %v", err, syscall.ENOSPC)
	}
	writeString(t, g, "x", 0)
	if _, err := g.WriteAt([]byte("x"), pageSize); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("got error %v, want %v", err, syscall.ENOSPC)
	}
	writeString(t, f, strings.Repeat("x", 3*pageSize), 0)
	must(t, m.Remove("f"))
	writeString(t, g, "x", pageSize)
	must(t, g.Truncate(0))
	must(t, g.Allocate(0, 4*pageSize))
}

// TestZerosUseNoMemory checks that an allocated file with only zeros uses no memory.
func TestZerosUseNoMemory(t *testing.T) {
	m := &Mem{}
	f, err := m.OpenFile("f", os.O_RDWR|os.O_CREATE)
	must(t, err)
	must(t, f.Allocate(0, 64<<20))
	zeros := make([]byte, 1<<20)
	for off := int64(0); off < 64<<20; off += int64(len(zeros)) {
		_, err := f.WriteAt(zeros, off)
		must(t, err)
	}
	must(t, f.Sync())
	for _, p := range m.dir(".").current["f"].file.pages {
		if p != nil {
			t.Fatal("a page of zeros uses memory")
		}
	}
}

// TestMemModel makes random calls and compares Mem with a byte slice. A crash must not
// change synced data.
func TestMemModel(t *testing.T) {
	for seed := range uint64(100) {
		rng := rand.New(rand.NewPCG(seed, 1))
		m := &Mem{}
		f, err := m.OpenFile("f", os.O_RDWR|os.O_CREATE)
		must(t, err)
		must(t, m.SyncDir("."))
		var now, durable []byte
		for range 60 {
			off := rng.Int64N(3 * pageSize)
			switch rng.IntN(6) {
			case 0:
				must(t, f.Sync())
				durable = bytes.Clone(now)
			case 1:
				must(t, f.Truncate(off))
				now = append(now, make([]byte, max(0, off-int64(len(now))))...)[:off]
			default:
				b := make([]byte, rng.IntN(2000))
				if rng.IntN(3) > 0 {
					for i := range b {
						b[i] = byte(rng.Uint32())
					}
				}
				writeString(t, f, string(b), off)
				end := off + int64(len(b))
				now = append(now, make([]byte, max(0, end-int64(len(now))))...)
				copy(now[off:], b)
			}
			if content(t, f) != string(now) {
				t.Fatalf("seed %d: the content differs from the expected one", seed)
			}
		}
		if rng.IntN(2) == 0 {
			must(t, f.Sync())
			durable = bytes.Clone(now)
		}
		m.Crash(rng)
		b, err := m.ReadFile("f")
		must(t, err)
		if string(now) == string(durable) && string(b) != string(now) {
			t.Fatalf("seed %d: a crash changed synced data", seed)
		}
	}
}

// TestIsLocked checks that a check for a lock neither reports another check nor prevents a lock.
func TestIsLocked(t *testing.T) {
	name := filepath.Join(t.TempDir(), "LOCK")
	wantLocked := func(state string, want bool) {
		t.Helper()
		if got, err := IsLocked(name); got != want || err != nil {
			t.Errorf("IsLocked of %s = %v, %v; want %v", state, got, err, want)
		}
	}
	wantLocked("a missing file", false)
	l, err := OS().Lock(name)
	must(t, err)
	wantLocked("a locked file", true)
	must(t, l.Close())
	wantLocked("an unlocked file", false)

	check, err := os.Open(name)
	must(t, err)
	must(t, lockFile(check, true))
	wantLocked("a file that another process checks", false)
	time.AfterFunc(time.Millisecond, func() { _ = check.Close() })
	l, err = OS().Lock(name)
	must(t, err)
	must(t, l.Close())
}
