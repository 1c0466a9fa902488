//go:build netns

package server_test

import (
	"fmt"
	"reflect"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/test/harness/poll"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// Only 'make campaign SUITE=limits' runs the tests whose names start with TestCostlyNumber.

// hundredMiB is a memory limit of which one MiB is one percent.
const hundredMiB = 100 << 20

// withHeap extends an option: the member reads the size of Go's heap from a function, because the
// real heap also contains the test. C is the private configuration of the package concord.
func withHeap[C any](option func(*C), heap func() int64) func(*C) {
	return func(c *C) {
		option(c)
		config := reflect.ValueOf(c).Elem().FieldByName("Config").Addr().Interface().(*member.Config)
		config.Hooks.Heap = heap
	}
}

// scarceMember is a member with a memory limit of 100 MiB, whose memory use the test sets.
type scarceMember struct {
	defaultMember
	heap *atomic.Int64
}

func startScarceMember(t *testing.T, disk *vfs.Mem, opts ...concord.Option) scarceMember {
	heap := new(atomic.Int64)
	m := serveOnDisk(t, disk, append(opts, withHeap(concord.MemoryLimit(hundredMiB), heap.Load))...)
	c := must(client.New(client.Config{Endpoints: []string{m.base}}))(t)
	defer c.Close()
	m.must(nil, c.RaiseLevel(t.Context(), 3))
	return scarceMember{m, heap}
}

// use sets the memory use, and gives the member time to react.
func (m scarceMember) use(percent float64) {
	m.heap.Store(int64(percent/100*hundredMiB) - m.node.Status().MemoryBytes)
	time.Sleep(3 * time.Second)
}

func TestCostlyNumbersOfFullMemory(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := startScarceMember(t, new(vfs.Mem))
		m.use(87.4)
		m.expect("PUT /v1/keys/a", "", "1", 201, "")
		m.use(87.6)
		m.expect("PUT /v1/keys/b", "", "1", 429, "memory limit")
		m.expect("GET /v1/keys/a", "", "", 200, "1")
		m.expect("DELETE /v1/keys/a", "", "", 200, "")
		m.use(81.3)
		m.expect("PUT /v1/keys/b", "", "1", 429, "memory limit")
		m.use(81.2)
		m.expect("PUT /v1/keys/b", "", "1", 201, "")
	})
}

func TestCostlyNumberOfMemoryForWorkers(t *testing.T) {
	virtual.Run(t, func(t *testing.T) {
		m := startScarceMember(t, new(vfs.Mem))
		for range 2 {
			m.expect("POST /v1/queues/q", "", `{"data":""}`, 200, "")
		}
		m.grant(2, "")
		m.use(93.7)
		m.expect("POST /v1/queue-claims/q?lease=1", "", "", 200, `"attempt":1`)
		m.use(93.8)
		m.expect("POST /v1/queue-claims/q?lease=2", "", "", 429, "memory limit")
	})
}

func TestCostlyNumbersOfMemoryForLargeValues(t *testing.T) {
	for _, c := range []struct{ valueKiB, freeKiB, status int }{
		{1535, 2048, 201}, {1537, 2048, 429}, // only a value above 1.5 MiB counts twice
		{4096, 8300, 201}, {4096, 8100, 429},
	} {
		virtual.Subtest(t, fmt.Sprint(c.valueKiB, " in ", c.freeKiB), func(t *testing.T) {
			m := startScarceMember(t, new(vfs.Mem))
			m.use(87.5 - float64(c.freeKiB)/1024)
			m.expect("PUT /v1/keys/large", "", letters(c.valueKiB<<10), c.status, "")
			m.expect("PUT /v1/keys/small", "", "", 201, "")
		})
	}
}

func TestCostlyNumbersOfMemoryForOldRevisions(t *testing.T) {
	// A sixteenth of the limit has room for 25 old values.
	for _, c := range []struct {
		percent      float64
		puts, status int
		want         string
	}{{68, 28, 200, ""}, {70, 28, 400, "COMPACTED"}, {70, 22, 200, ""}} {
		virtual.Subtest(t, fmt.Sprint(c.puts, " at ", c.percent), func(t *testing.T) {
			m := startScarceMember(t, new(vfs.Mem))
			first := m.node.Status().Revision + 1
			for range c.puts {
				m.fill("k", 0, 0, letters(255<<10))
				time.Sleep(time.Second)
			}
			m.use(c.percent)
			time.Sleep(time.Minute)
			m.expect(fmt.Sprint("GET /v1/keys/k00000?rev=", first), "", "", c.status, c.want)
		})
	}
}

// With 4,000 KiB of free memory, the rate is 400 KiB per second, after a burst of 100 KiB.
func TestCostlyNumbersOfQuotaPace(t *testing.T) {
	for _, c := range []struct {
		firstKiB int
		nextKey  string
		status   int
		want     string
		delay    time.Duration
	}{
		{90, "q/next", 201, "", 0},
		{500, "q/next", 201, "", time.Second},
		{880, "q/next", 201, "", 1950 * time.Millisecond},
		{920, "q/next", 429, "OVERLOADED", 0},
		{920, "q/first", 200, "", 2 * time.Second}, // shrinks its key
		{920, "other", 201, "", 0},
	} {
		virtual.Subtest(t, fmt.Sprint(c.firstKiB, " ", c.nextKey), func(t *testing.T) {
			m := startScarceMember(t, new(vfs.Mem))
			m.expect("PUT /v1/cluster/quotas", "", `{"prefix":"q/","max_keys":10}`, 200, "")
			m.use(87.5 - 4000.0/1024)
			began := time.Now()
			m.expect("PUT /v1/keys/q/first", "", letters(c.firstKiB<<10), 201, "")
			m.expect("PUT /v1/keys/"+c.nextKey, "", "1", c.status, c.want)
			if got := time.Since(began); (got - c.delay).Abs() > 20*time.Millisecond {
				t.Errorf("the response came after %v, want %v", got, c.delay)
			}
		})
	}
}

// 1/256 of the limit in 10 seconds is 40 KiB per second, after a burst of 10 KiB.
func TestCostlyNumberOfLowestQuotaPace(t *testing.T) {
	for freeKiB, want := range map[float64]time.Duration{200: time.Second, 400: time.Second, 500: 750 * time.Millisecond} {
		virtual.Subtest(t, fmt.Sprint(freeKiB), func(t *testing.T) {
			m := startScarceMember(t, new(vfs.Mem))
			m.expect("PUT /v1/cluster/quotas", "", `{"prefix":"q/","max_keys":10}`, 200, "")
			m.use(87.5 - freeKiB/1024)
			began := time.Now()
			m.expect("PUT /v1/keys/q/first", "", letters(50<<10), 201, "")
			m.expect("PUT /v1/keys/q/next", "", "1", 201, "")
			if got := time.Since(began); (got - want).Abs() > 20*time.Millisecond {
				t.Errorf("the response came after %v, want %v", got, want)
			}
		})
	}
}

// This test needs real time, because the blocked writer of the history holds a mutex.
func TestCostlyNumberOfWaitingBytesAtMemoryLimit(t *testing.T) {
	for values, wantGap := range map[int]bool{15: false, 17: true} {
		t.Run(fmt.Sprint(values), func(t *testing.T) {
			disk := newStoppingDisk(t, vfs.OpWrite, "history")
			m := startScarceMember(t, &disk.Mem, concord.EnableHistory())
			state := func() wire.HistoryStatus {
				return resultOf[wire.HistoryStatus](m.browser, "GET /v1/cluster/history", "")
			}
			poll.Until(t, "the history is on", func() bool { return state().Enabled })
			disk.stop()
			m.fill("first", 0, 0, "")
			poll.Until(t, "the history waits for the disk", func() bool { return disk.blocked.Load() > 0 })
			for range values {
				m.fill("k", 0, 0, letters(1<<20))
				m.must(m.node.Compact(t.Context(), m.node.Status().Revision))
			}
			m.use(100)
			m.expect("PUT /v1/keys/full", "", "", 429, "memory limit")
			disk.resume()
			poll.Until(t, "the history has caught up", func() bool { return state().Journal.Waiting == 0 })
			if missing := state().Journal.Missing; (missing > 0) != wantGap {
				t.Errorf("%d records are missing, want a gap: %v", missing, wantGap)
			}
		})
	}
}

func liveHeapAndStacks() int64 {
	runtime.GC()
	runtime.GC() // frees the buffers of pools
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc + stats.StackInuse)
}

// The clients are bare sockets, so that nearly all new memory belongs to the member.
func TestCostlyNumberOfWaiterBytes(t *testing.T) {
	const waiters = 500
	m := serveOnDisk(t, new(vfs.Mem))
	m.expect("POST /v1/locks/l?ttl=1h", "", "", 200, "")
	before := liveHeapAndStacks()
	for range waiters {
		conn := must(virtual.Dial(t.Context(), m.addr))(t)
		defer conn.Close()
		m.must(fmt.Fprintf(conn, "POST /v1/locks/l?ttl=1h&wait=5m HTTP/1.1\r\nHost: %s\r\n\r\n", m.addr))
	}
	poll.Until(t, "all clients wait", func() bool {
		return len(resultOf[wire.Locks](m.browser, "GET /v1/locks", "").Locks) == 1+waiters
	})
	// The live memory excludes garbage and the buffers of TLS, so the number is an upper bound.
	if got := (liveHeapAndStacks() - before) / waiters >> 10; got < 110/4 || got > 110 {
		t.Errorf("a waiting request needs %d KiB, want 27 to 110", got)
	}
}
