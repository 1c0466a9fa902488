package memlimit

import (
	"context"
	"errors"
	"math"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
)

const reportExpiry = 3 * time.Second

// newTestMonitor returns a Monitor that uses no memory except for state.
func newTestMonitor(limit int64) (m *Monitor, state *atomic.Int64) {
	state = new(atomic.Int64)
	m = New(limit, state.Load, func() int64 { return 0 })
	m.collect = func() {}
	return m, state
}

// TestHysteresis uses a limit of 800 bytes, of which 700 are usable. Writes are rejected at 700
// bytes and accepted again at 650 bytes.
func TestHysteresis(t *testing.T) {
	m, state := newTestMonitor(800)
	now := time.Now()
	for i, step := range []struct {
		used          int64
		full, changed bool
		free          int64
	}{
		{0, false, false, 700},
		{699, false, false, 1},
		{700, true, true, -1},
		{900, true, false, -1},
		{651, true, false, -1},
		{650, false, true, 50},
		{699, false, false, 1},
		{700, true, true, -1},
	} {
		state.Store(step.used)
		full, changed := m.Measure(now)
		if full != step.full || changed != step.changed {
			t.Errorf("step %d: Measure with %d bytes used = %v, %v; want %v, %v", i, step.used, full, changed, step.full, step.changed)
		}
		if free := m.free.Load(); free != step.free {
			t.Errorf("step %d: %d bytes free, want %d", i, free, step.free)
		}
		err := m.Admit(t.Context(), 1)
		if rejected := errors.Is(err, kv.ErrNoMemory); rejected != (step.free <= 1) {
			t.Errorf("step %d: Admit(1) = %v with %d bytes free", i, err, step.free)
		}
		if err != nil && kv.NextStep(err) == "" {
			t.Errorf("step %d: the error %q has no next step", i, err)
		}
	}
}

// TestFullForCommonWrites checks that a member is full if it rejects a write of up to a sixteenth
// of its limit, even if smaller writes fit. A larger write does not make it full.
func TestFullForCommonWrites(t *testing.T) {
	m, state := newTestMonitor(800) // a sixteenth is 50
	now := time.Now()
	for i, step := range []struct {
		used, size     int64
		rejected, full bool
	}{
		{660, 30, false, false},
		{680, 30, true, true},
		{680, 10, true, true},
		{650, 30, false, false},
		{680, 51, true, false},
		{640, 100, true, false},
	} {
		state.Store(step.used)
		m.Measure(now)
		if err := m.Admit(t.Context(), step.size); (err != nil) != step.rejected {
			t.Errorf("step %d: Admit(%d) = %v, want rejected=%v", i, step.size, err, step.rejected)
		}
		if full, _ := m.Measure(now); full != step.full {
			t.Errorf("step %d: full = %v after a write of %d bytes, want %v", i, full, step.size, step.full)
		}
	}
}

// TestFullPeers checks that a member rejects writes while another member is full, until that member
// reports the end or its report expires.
func TestFullPeers(t *testing.T) {
	m, _ := newTestMonitor(0)
	now := time.Now()
	m.Measure(now)
	if err := m.Admit(t.Context(), 1<<40); err != nil {
		t.Fatalf("Admit without a limit: %v", err)
	}
	for i, want := range []bool{true, false} {
		if changed := m.SetPeerFull(7, true, 0, now, reportExpiry); changed != want {
			t.Errorf("report %d of member 7: changed = %v, want %v", i, changed, want)
		}
	}
	if err := m.Admit(t.Context(), 1); !errors.Is(err, kv.ErrNoMemory) {
		t.Errorf("Admit while member 7 is full: %v, want %v", err, kv.ErrNoMemory)
	}
	wantReason := func(prefix string) {
		t.Helper()
		if c := m.Condition(); !strings.HasPrefix(c.Reason, prefix) || !c.Minor {
			t.Errorf("condition %+v, want a minor one with the reason %q", c, prefix)
		}
	}
	wantReason("the memory limit of member 7 is reached, ")
	m.SetPeerFull(8, true, 0, now, reportExpiry)
	wantReason("the memory limit of member 7 and of member 8 is reached, ")
	if !m.SetPeerFull(7, false, 0, now, reportExpiry) {
		t.Error("the end of the report of member 7 is not a change")
	}
	if err := m.Admit(t.Context(), 1); !errors.Is(err, kv.ErrNoMemory) {
		t.Errorf("Admit while member 8 is full: %v, want %v", err, kv.ErrNoMemory)
	}
	m.Measure(now.Add(reportExpiry))
	if free := m.free.Load(); free >= 0 {
		t.Errorf("%d bytes free before the report of member 8 expires, want none", free)
	}
	m.Measure(now.Add(reportExpiry + 1))
	if free := m.free.Load(); free != math.MaxInt64 {
		t.Errorf("%d bytes free after the report of member 8 has expired, want no limit", free)
	}
	if c := m.Condition(); c.Reason != "" {
		t.Errorf("condition %+v after the reports have expired", c)
	}
}

// TestCollect checks that garbage is collected before writes are rejected, at most once per
// interval.
func TestCollect(t *testing.T) {
	m, state := newTestMonitor(800)
	collections := 0
	m.collect = func() {
		if free := m.free.Load(); free > 0 {
			t.Errorf("writes can fill %d bytes during the collection, want none", free)
		}
		collections++
		state.Store(600)
	}
	start := time.Now()
	for _, step := range []struct {
		after       time.Duration
		full        bool
		collections int
	}{{0, false, 1}, {CollectInterval - 1, true, 1}, {CollectInterval, false, 2}} {
		state.Store(5000)
		if full, _ := m.Measure(start.Add(step.after)); full != step.full || collections != step.collections {
			t.Errorf("after %v: full = %v after %d collections; want %v after %d", step.after, full, collections, step.full, step.collections)
		}
	}
}

// The monitor must not count unused buffers in a sync.Pool as used memory. Otherwise a member would
// reject writes after a burst of requests has left many buffers in its pools.
func TestFreeBuffersAreNotCounted(t *testing.T) {
	const limit, buffers = 64 << 20, 64
	var heap Heap
	m := New(limit, func() int64 { return 0 }, func() int64 { return heap.Needed(time.Now(), func() int64 { return 0 }) })
	all := make([]*[2 << 20]byte, buffers)
	for i := range all {
		all[i] = new([2 << 20]byte)
	}
	runtime.GC()
	var pool sync.Pool
	for i := range all {
		pool.Put(all[i])
	}
	clear(all)
	if full, _ := m.Measure(time.Now()); full {
		_, used, _ := m.Usage()
		t.Errorf("writes are rejected, because the monitor counts %d MiB", used>>20)
	}
	runtime.KeepAlive(&pool)
}

// TestAdmitDuringCollection checks that a few writes are accepted during a garbage collection, and
// that others wait for its end or for the end of their context.
func TestAdmitDuringCollection(t *testing.T) {
	m, state := newTestMonitor(3200) // writes of 100 bytes are possible during a collection
	started, finish, done := make(chan struct{}), make(chan struct{}), make(chan struct{})
	m.collect = func() {
		close(started)
		<-finish
		state.Store(100)
	}
	state.Store(2800)
	go func() {
		defer close(done)
		m.Measure(time.Now())
	}()
	<-started
	if err := m.Admit(t.Context(), 60); err != nil {
		t.Errorf("write of 60 bytes during the collection: %v", err)
	}
	short, cancel := context.WithCancel(t.Context())
	cancel()
	if err := m.Admit(short, 60); !errors.Is(err, context.Canceled) {
		t.Errorf("second write of 60 bytes with a canceled context: %v, want %v", err, context.Canceled)
	}
	waiting := make(chan error)
	go func() { waiting <- m.Admit(t.Context(), 60) }()
	close(finish)
	if err := <-waiting; err != nil {
		t.Errorf("write that waited for the end of the collection: %v", err)
	}
	<-done
}

// TestUploads checks that large values count twice while they are written, and not for other
// writes.
func TestUploads(t *testing.T) {
	m, _ := newTestMonitor(800)
	m.Measure(time.Now())
	if err := m.BeginUpload(t.Context(), 350); !errors.Is(err, kv.ErrNoMemory) {
		t.Errorf("upload of 350 bytes with 700 free: %v, want %v", err, kv.ErrNoMemory)
	}
	if err := m.BeginUpload(t.Context(), 200); err != nil {
		t.Errorf("upload of 200 bytes with 700 free: %v", err)
	}
	if err := m.BeginUpload(t.Context(), 250); !errors.Is(err, kv.ErrNoMemory) {
		t.Errorf("upload of 250 bytes beside 200: %v, want %v", err, kv.ErrNoMemory)
	}
	if n := m.uploading.Load(); n != 200 {
		t.Errorf("%d bytes are being uploaded, want 200", n)
	}
	if err := m.Admit(t.Context(), 600); err != nil {
		t.Errorf("write of 600 bytes beside the upload, with 700 free: %v", err)
	}
	if m.Fits(250, 0) || !m.Fits(250, 1) {
		t.Error("250 bytes beside an upload of 200 must fit if and only if memory becomes free")
	}
}

// TestInterval checks that the time until the next measurement depends on the free memory.
func TestInterval(t *testing.T) {
	const mib = 1 << 20
	for _, step := range []struct {
		limit, used int64 // in MiB
		want        time.Duration
	}{
		{0, 0, maxInterval},
		{16 << 10, 0, maxInterval}, // 14 GiB are free
		{1 << 30, 0, maxInterval},
		{1 << 10, 896 - 512, time.Second / 2},
		{1 << 10, 895, minInterval},
		{1 << 10, 896, FullInterval},
	} {
		m, state := newTestMonitor(step.limit * mib)
		state.Store(step.used * mib)
		m.Measure(time.Now())
		if got := m.Interval(); got != step.want {
			t.Errorf("limit %d MiB, %d MiB used: the next measurement is after %v, want %v", step.limit, step.used, got, step.want)
		}
	}
}

func TestMaxHistory(t *testing.T) {
	const mib = 1 << 20
	m, state := newTestMonitor(800 * mib)
	for _, step := range []struct{ used, configured, current, want int64 }{
		{0, 256, 100, 256},
		{549, 256, 100, 256},
		{550, 256, 100, 50}, // 100 MiB for clients must fit below 650 MiB
		{550, 1, 100, 1},
		{700, 256, 100, 0},
		{700, 256, 3, 256},
		{651, 256, 100, 0},
		{650, 256, 100, 50},
	} {
		state.Store(step.used * mib)
		m.Measure(time.Now())
		if got := m.MaxHistory(step.configured*mib, step.current*mib); got != step.want*mib {
			t.Errorf("%+v: got %d MiB", step, got/mib)
		}
	}
}

// Old revisions that are small for the leader can fill a member with less memory.
func TestHistoryYieldsToASmallerPeer(t *testing.T) {
	const limit, history = 16 << 30, 50 << 20
	for peerLimit, want := range map[int64]int64{96 << 20: 0, limit: history, 0: history} {
		m, _ := newTestMonitor(limit)
		m.SetPeerFull(7, true, peerLimit, time.Now(), reportExpiry)
		if got := m.MaxHistory(history, history); got != want {
			t.Errorf("a full peer with the limit %d: MaxHistory = %d, want %d", peerLimit, got, want)
		}
	}
}

// On a busy machine, a measurement can be late for any time.
func TestLateMeasurementLeavesMemoryToBorrow(t *testing.T) {
	const size = 64 << 10
	var state int64
	m := New(Min, func() int64 { return state }, func() int64 { return 0 })
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	fill := func() {
		for state < 2*Min && m.Admit(ended, size) == nil {
			state += size
		}
	}
	m.collect = fill
	m.Measure(time.Now())
	fill()
	if full, _ := m.Measure(time.Now()); !full || !m.Borrow(size) {
		t.Errorf("the data has %d MiB (full: %v), want a full member that can still lend memory", state>>20, full)
	}
}

func TestFitsStateIgnoresHeap(t *testing.T) {
	for state, want := range map[int64]bool{59 << 20: true, 60 << 20: false} {
		m := New(Min, func() int64 { return state }, func() int64 { return Min })
		m.Measure(time.Now())
		got := m.FitsState(1)
		if got != want {
			t.Errorf("FitsState returns %v with a state of %d MiB, want %v", got, state>>20, want)
		}
	}
}
