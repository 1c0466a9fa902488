package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// slowed is not empty in the copy of this program that [settings.restartSlowed] builds.
var slowed string

// patch changes one file for the compiler. In after and added, FACTOR stands for the slowdown.
type patch struct {
	file          string // $GOROOT or $REPOSITORY, and a path
	before, after string // before must occur exactly once
	added         string // at the end of the file
}

// slowingPatches slow the clocks and timers of a program. Flags would not do, because several
// timers are constants. The wall clocks of all programs agree, because they share their origin.
var slowingPatches = []patch{
	{file: "$GOROOT/src/runtime/time_nofake.go", before: "return nanotime1()", after: "return nanotime1() / FACTOR"},
	{file: "$GOROOT/src/runtime/time.go", before: "return time_now()", after: "return slowedNow()", added: `
var slowedSince string // Unix time in seconds, from the linker

func slowedNow() (sec int64, nsec int32, mono int64) {
	var origin int64
	for _, digit := range slowedSince {
		origin = 10*origin + int64(digit-'0')
	}
	sec, nsec, mono = time_now()
	passed := ((sec-origin)*1e9 + int64(nsec)) / FACTOR
	return origin + passed/1e9, int32(passed % 1e9), mono / FACTOR
}`},
	// The runtime sleeps in three ways. Without these patches, it would wake too often.
	{file: "$GOROOT/src/runtime/netpoll_epoll.go", before: "var waitms int32", after: "delay = min(delay, 1e15) * FACTOR; var waitms int32"},
	{file: "$GOROOT/src/runtime/os_linux.go", before: "ts.setNsec(ns)", after: "ts.setNsec(min(ns, 1e15) * FACTOR)"},
	{file: "$GOROOT/src/runtime/proc.go", before: "usleep(delay)", after: "usleep(delay * FACTOR)"},
	// Elections and leases use a clock of the kernel.
	{file: "$REPOSITORY/internal/replica/clock_unix.go", before: "return ts.Nano()", after: "return ts.Nano() / FACTOR"},
	// A disk that seemed faster would leave fewer entries to share one sync.
	{file: "$REPOSITORY/internal/storage/vfs/sync_linux.go", before: `"os"`, after: `"os"; "time"`, added: `
func slowedSync(fd int) error {
	began := time.Now()
	err := unix.Fdatasync(fd)
	time.Sleep((FACTOR - 1) * time.Since(began))
	return err
}`},
	{file: "$REPOSITORY/internal/storage/vfs/sync_linux.go", before: "unix.Fdatasync(int(f.Fd()))", after: "slowedSync(int(f.Fd()))"},
}

// restartSlowed builds concord and this program with slowed clocks, and replaces this process by
// that copy. It returns only after an error.
func (s *settings) restartSlowed(ctx context.Context) error {
	s.Program = "not built yet" // keeps Prepare from building the program without patches
	if err := s.Prepare(ctx); err != nil {
		return err
	}
	dir, err := filepath.Abs(s.Dir)
	if err != nil {
		return err
	}
	overlay, err := writeOverlay(dir, s.slowdown)
	if err != nil {
		return err
	}
	fmt.Fprintln(os.Stderr, "building the programs with slowed clocks; the first build takes minutes")
	concord, fleet := filepath.Join(dir, "concord"), filepath.Join(dir, "fleet")
	linker := fmt.Sprintf("-ldflags=-X main.slowed=true -X runtime.slowedSince=%d", time.Now().Unix())
	if _, err := cluster.Run("go", "build", "-overlay", overlay, linker, "-o", concord, "./cmd/concord"); err != nil {
		return err
	}
	if _, err := cluster.Run("go", "-C", "test/bench", "build", "-overlay", overlay, linker, "-o", fleet, "./fleet"); err != nil {
		return err
	}
	args := slices.Concat([]string{fleet}, os.Args[1:], []string{"-binary", concord, "-dir", dir})
	return syscall.Exec(fleet, args, os.Environ())
}

// writeOverlay writes the patched files to dir, and returns the file for 'go build -overlay'.
func writeOverlay(dir string, factor int) (string, error) {
	sources, err := patchedSources(factor)
	if err != nil {
		return "", err
	}
	replace := map[string]string{}
	for file, source := range sources {
		replace[file] = filepath.Join(dir, fmt.Sprintf("overlay-%d.txt", len(replace)))
		if err := os.WriteFile(replace[file], []byte(source), 0o600); err != nil {
			return "", err
		}
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	file := filepath.Join(dir, "overlay.json")
	return file, os.WriteFile(file, overlay, 0o600)
}

// patchedSources returns the new text of each file that slowingPatches change.
func patchedSources(factor int) (map[string]string, error) {
	goroot, err := cluster.Run("go", "env", "GOROOT")
	if err != nil {
		return nil, err
	}
	repository, err := cluster.Root()
	if err != nil {
		return nil, err
	}
	expand := strings.NewReplacer("$GOROOT", goroot, "$REPOSITORY", repository, "FACTOR", fmt.Sprint(factor)).Replace
	sources := map[string]string{}
	for _, p := range slowingPatches {
		file := expand(p.file)
		if sources[file] == "" {
			source, err := os.ReadFile(file)
			if err != nil {
				return nil, err
			}
			sources[file] = string(source)
		}
		if n := strings.Count(sources[file], p.before); n != 1 {
			return nil, fmt.Errorf("%s contains %q %d times instead of once; adapt slowingPatches", file, p.before, n)
		}
		sources[file] = strings.Replace(sources[file], p.before, expand(p.after), 1) + expand(p.added)
	}
	return sources, nil
}

// checkSlowdown compares the timers and both clocks of this program with the clock of the kernel.
func checkSlowdown(factor int) error {
	var before, after syscall.Timeval
	if err := syscall.Gettimeofday(&before); err != nil {
		return err
	}
	began := time.Now()
	time.Sleep(time.Second / 2)
	ended := time.Now()
	if err := syscall.Gettimeofday(&after); err != nil {
		return err
	}
	passed := time.Duration(after.Nano() - before.Nano())
	for clock, measured := range map[string]time.Duration{"monotonic": ended.Sub(began), "wall": ended.Round(0).Sub(began.Round(0))} {
		if (measured*time.Duration(factor) - passed).Abs() > passed/10 {
			return fmt.Errorf("the %s clock has advanced by %v in %v, although it should be %d times slower",
				clock, measured, passed, factor)
		}
	}
	return nil
}
