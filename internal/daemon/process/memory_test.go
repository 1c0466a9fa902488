package process

import (
	"testing"
	"testing/fstest"
)

// machineOf returns the files of a Linux machine with 8 GiB of memory, plus the given
// files.
func machineOf(files map[string]string) fstest.MapFS {
	m := fstest.MapFS{"proc/meminfo": {Data: []byte("MemTotal:        8388608 kB\nMemFree: 1 kB\n")}}
	for name, text := range files {
		m[name] = &fstest.MapFile{Data: []byte(text)}
	}
	return m
}

func TestAvailableMemory(t *testing.T) {
	const gib = 1 << 30
	for name, c := range map[string]struct {
		root fstest.MapFS
		want int64
	}{
		"nothing":     {fstest.MapFS{}, 0},
		"no group":    {machineOf(nil), 8 * gib},
		"no limit":    {machineOf(map[string]string{"proc/self/cgroup": "0::/a\n", "sys/fs/cgroup/a/memory.max": "max\n"}), 8 * gib},
		"v2":          {machineOf(map[string]string{"proc/self/cgroup": "0::/a/b\n", "sys/fs/cgroup/a/b/memory.max": "2147483648\n"}), 2 * gib},
		"v2 high":     {machineOf(map[string]string{"proc/self/cgroup": "0::/a\n", "sys/fs/cgroup/a/memory.max": "2147483648\n", "sys/fs/cgroup/a/memory.high": "1073741824\n"}), gib},
		"v2 above":    {machineOf(map[string]string{"proc/self/cgroup": "0::/a/b\n", "sys/fs/cgroup/a/b/memory.max": "2147483648\n", "sys/fs/cgroup/a/memory.max": "1073741824\n"}), gib},
		"v2 inside":   {machineOf(map[string]string{"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/memory.max": "2147483648\n"}), 2 * gib},
		"v1":          {machineOf(map[string]string{"proc/self/cgroup": "5:cpu,cpuacct:/x\n4:memory:/a\n", "sys/fs/cgroup/memory/a/memory.limit_in_bytes": "2147483648\n"}), 2 * gib},
		"v1 host":     {machineOf(map[string]string{"proc/self/cgroup": "4:memory:/docker/12\n", "sys/fs/cgroup/memory/memory.limit_in_bytes": "2147483648\n"}), 2 * gib},
		"v1 no limit": {machineOf(map[string]string{"proc/self/cgroup": "4:memory:/\n", "sys/fs/cgroup/memory/memory.limit_in_bytes": "9223372036854771712\n"}), 8 * gib},
		"nonsense":    {machineOf(map[string]string{"proc/self/cgroup": "x\n0::../..\n:memory\n", "sys/fs/cgroup/memory.max": "-5\n"}), 8 * gib},
	} {
		if got := AvailableMemory(c.root); got != c.want {
			t.Errorf("%s: %d bytes, want %d", name, got, c.want)
		}
	}
}

func TestHeapLimit(t *testing.T) {
	for _, c := range []struct{ limit, state, want int64 }{
		{800, 0, 800}, {800, 100, 700}, {800, 700, 100}, {800, 900, 100},
	} {
		if got := heapLimit(c.limit, c.state); got != c.want {
			t.Errorf("memory limit %d, state %d: heap limit %d, want %d", c.limit, c.state, got, c.want)
		}
	}
}

func TestGCPercent(t *testing.T) {
	for _, c := range []struct {
		inUseMiB, scannedMiB, allocatedMiB uint64
		want                               int
	}{
		{8, 8, 0, 100}, {12, 12, 10, 250}, {3, 3, 10, gcPercent}, {20, 4, 300, 150}, {40, 40, 1, 100}, {40, 40, 70, 200}, {40, 40, 300, 250},
		{200, 10, 900, 25},
	} {
		if got := gcPercentFor(c.inUseMiB<<20, c.scannedMiB<<20, c.allocatedMiB<<20, minGarbage); got != c.want {
			t.Errorf("%d MiB in use, %d MiB allocated: got %d, want %d", c.inUseMiB, c.allocatedMiB, got, c.want)
		}
	}
}
