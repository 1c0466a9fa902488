// Package memlimit keeps a member below its memory limit. A [Monitor] measures the memory use and
// decides whether writes are accepted.
//
// A member that has reached its limit is called full. Every member must store every write. So if
// the cluster depends on a full member, the other members reject writes too.
package memlimit

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/sys/resources"
	"github.com/concord-kv/concord/kv"
)

// Min is the smallest valid memory limit, in bytes. A member without data uses about 20 MiB.
const Min = 64 << 20

// minHistory is the smallest size of old revisions for which a full member compacts, in bytes.
const minHistory = 1 << 20

const (
	// maxFillRate is the assumed maximum speed at which client writes increase the memory use, in
	// bytes per second. It is used to calculate the time until the next measurement.
	maxFillRate              = 1 << 30
	minInterval, maxInterval = 10 * time.Millisecond, time.Second
	// FullInterval is the time between two measurements while writes are rejected.
	FullInterval = 250 * time.Millisecond
	// CollectInterval is the minimum time between two garbage collections that [Monitor.Measure]
	// forces.
	CollectInterval = time.Second
)

// Monitor tracks the memory use of this member. It also tracks which other members are full, which
// means that they have reached their memory limit. All methods are safe for concurrent use.
type Monitor struct {
	// Set by New, then read only.
	limit       int64        // 0 means no limit
	state, heap func() int64 // the memory of the state, and the other memory of the process
	collect     func()       // runs the garbage collector

	// free is the number of bytes that clients can still write. It is negative while writes are
	// rejected. Admit reads it without a lock.
	free atomic.Int64
	// unchecked counts the bytes of the writes that Admit has accepted since it last measured the
	// size of the replicated state.
	unchecked atomic.Int64
	// uploading is the total size of the large values that this member is writing.
	uploading atomic.Int64
	paces     paces

	mu    sync.Mutex
	used  int64
	other int64 // the part of used that is not the state
	// maxState is the size in bytes up to which writes may grow the replicated state. Each memory
	// measurement updates it. This limit protects the member if the next measurement is delayed.
	maxState int64
	// This channel is closed when the current garbage collection ends; it is nil if none is
	// running. During a collection, clients may write at most Monitor.allowance bytes.
	collecting chan struct{}
	allowance  int64
	borrowed   int64 // the bytes that Borrow has admitted since the last measurement
	full       bool
	fullState  int64 // the size of the state when the member became full
	rejected   bool  // a write of a common size did not fit since the last measurement
	collected  time.Time
	fullPeers  map[kv.MemberID]fullPeer // other members that are full
}

// New returns a Monitor for the given memory limit; 0 means no limit. The Monitor calls state() for
// the size of the stored data, and heap() for all other memory of the process (see [Heap]). All
// sizes are in bytes.
func New(limit int64, state, heap func() int64) *Monitor {
	m := &Monitor{limit: limit, state: state, heap: heap, collect: freeMemory, fullPeers: map[kv.MemberID]fullPeer{}}
	m.maxState = math.MaxInt64
	m.free.Store(math.MaxInt64)
	m.paces.until = map[string]time.Time{}
	return m
}

// freeMemory runs two garbage collections, because only the second one frees the unused buffers in
// a sync.Pool.
func freeMemory() {
	runtime.GC()
	debug.FreeOSMemory()
}

// Usable returns the memory use, in bytes, at which writes are rejected.
func (m *Monitor) Usable() int64 { return m.shares().Full() }

// Measure measures the memory use. It reports whether this member has reached its memory limit, and
// whether that has changed. Only one goroutine may call Measure.
func (m *Monitor) Measure(now time.Time) (full, changed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.limit > 0 {
		wasFull := m.full
		m.readUse()
		// m.heap() returns the value from the last garbage collection, which can be outdated. If
		// the limit seems to be reached, run a garbage collection and measure again.
		seemsFull := m.used >= m.Usable() || m.full
		if seemsFull && now.Sub(m.collected) >= CollectInterval {
			m.collected = now
			m.collectGarbage()
			m.readUse()
		}
		switch {
		case m.used >= m.Usable():
			m.full = true
		case m.used <= m.resumeLevel():
			m.full = false
		case m.rejected: // between the two levels, only a rejected write of a common size changes the state
			m.full = true
		}
		if !wasFull {
			m.fullState = m.state()
		}
		m.maxState = m.state() + max(0, m.Usable()-m.used) + m.shares().Collecting()
		m.rejected = false
		m.borrowed = 0
		changed = m.full != wasFull
	}
	m.updateFree(now)
	return m.full, changed
}

// resumeLevel returns the memory use, in bytes, at which a member that has reached its memory limit
// accepts writes again.
func (m *Monitor) resumeLevel() int64 { return m.shares().Room() }

// readUse updates used and other. mu must be held.
func (m *Monitor) readUse() {
	m.other = m.heap()
	m.used = m.state() + m.other
}

// collectGarbage runs the garbage collector. The caller must hold mu. collectGarbage unlocks mu
// while the garbage collector runs.
func (m *Monitor) collectGarbage() {
	done := make(chan struct{})
	m.collecting = done
	m.allowance = min(m.shares().Collecting(), m.maxState-m.state())
	m.free.Store(min(m.free.Load(), 0)) // so that Admit counts the writes
	m.mu.Unlock()
	m.collect()
	m.mu.Lock()
	m.collecting = nil
	close(done)
}

// updateFree recomputes m.free, the memory that is left for writes. It sets -1 if this member is
// out of memory, or if another member was recently reported to be. mu must be held.
func (m *Monitor) updateFree(now time.Time) {
	free := int64(math.MaxInt64)
	if m.limit > 0 {
		free = max(0, m.Usable()-m.used)
	}
	for id, peer := range m.fullPeers {
		if now.After(peer.expiry) {
			delete(m.fullPeers, id)
		}
	}
	if m.full || len(m.fullPeers) > 0 {
		free = -1
	}
	m.free.Store(free)
}

// fullPeer contains what this member knows about another member that has reached its memory limit.
type fullPeer struct {
	expiry time.Time
	limit  int64
}

// SetPeerFull records whether another member has reached its memory limit, and reports whether this
// state has changed. limit is the memory limit of that member, or 0 if it is unknown. The record
// expires after validFor.
func (m *Monitor) SetPeerFull(id kv.MemberID, full bool, limit int64, now time.Time, validFor time.Duration) (changed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	peer, was := m.fullPeers[id]
	was = was && !now.After(peer.expiry)
	if full {
		m.fullPeers[id] = fullPeer{expiry: now.Add(validFor), limit: cmp.Or(limit, m.limit)}
	} else {
		delete(m.fullPeers, id)
	}
	m.updateFree(now)
	return was != full
}

// Usage returns the last measurement, in bytes.
func (m *Monitor) Usage() (limit, used int64, full bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.limit, m.used, m.full
}

// ForReplica returns the last measurement of the memory use, in the form that package replica
// needs.
func (m *Monitor) ForReplica() replica.Memory {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.limit == 0 {
		return replica.Memory{Size: m.state()}
	}
	size := m.state()
	margin := m.shares().Margin()
	capacity := m.Usable() - m.other
	return replica.Memory{
		Size: size, Limit: m.limit, Full: m.full, Scarce: m.full || size > capacity-margin,
		Room: capacity - margin, MaxSize: max(capacity, m.fullState) + margin,
	}
}

// FitsOthers guesses whether the other members have enough memory for a write of this size. It
// returns true if the write is small and no member is known to be out of memory.
func (m *Monitor) FitsOthers(size int64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return size <= m.shares().Margin() && len(m.fullPeers) == 0
}

// Condition returns the health condition "memory".
func (m *Monitor) Condition() kv.Condition {
	c := kv.Condition{Name: "memory", Minor: true, Next: "delete keys, or give the member more memory; reads and deletes continue"}
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case m.full:
		c.Reason = fmt.Sprintf("the memory limit of %d MiB is reached, and writes that increase the data are rejected", m.limit>>20)
	case len(m.fullPeers) > 0:
		var ids []string
		for _, id := range slices.Sorted(maps.Keys(m.fullPeers)) {
			ids = append(ids, id.String())
		}
		c.Reason = fmt.Sprintf("the memory limit of member %s is reached, and writes that increase the data are rejected",
			strings.Join(ids, " and of member "))
	}
	return c
}

// HasRoom reports whether the last measurement was far from the limit, and no member is full.
func (m *Monitor) HasRoom() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return !m.full && len(m.fullPeers) == 0 && !m.isTight()
}

// Interval returns how long to wait before the member's memory use is measured again.
func (m *Monitor) Interval() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case m.full || len(m.fullPeers) > 0:
		return FullInterval
	case m.limit == 0:
		return maxInterval
	}
	free := min(m.Usable()-m.used, maxFillRate) // a higher value could overflow
	return min(max(time.Duration(free)*time.Second/maxFillRate, minInterval), maxInterval)
}

// MaxHistory returns how many bytes of old revisions may be kept: the configured limit, or less if
// memory is short. The argument "current" is the number of bytes that old revisions use now.
func (m *Monitor) MaxHistory(configured, current int64) int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case m.full || len(m.fullPeers) > 0:
		limit := m.limit
		for _, peer := range m.fullPeers {
			limit = min(limit, peer.limit)
		}
		if current > max(resources.Budget(limit).FullHistory(), minHistory) {
			// Writes are being rejected for lack of memory, so compact all old revisions.
			return 0
		}
	case m.limit > 0 && m.isTight():
		return min(configured, m.shares().TightHistory())
	}
	return configured
}

// isTight reports whether memory is scarce: the used memory plus the budget for client connections
// reaches [Monitor.resumeLevel]. mu must be held.
func (m *Monitor) isTight() bool {
	return m.used+m.shares().MinClients() >= m.resumeLevel()
}

// MinHistory returns how many bytes of old revisions the member still keeps when it is low on
// memory.
func (m *Monitor) MinHistory() int64 { return m.shares().TightHistory() }

// Admit returns an error that wraps [kv.ErrNoMemory] if a write of size bytes does not fit. Admit
// may wait for the end of a garbage collection. If ctx ends first, Admit returns ctx's error.
func (m *Monitor) Admit(ctx context.Context, size int64) error { return m.admit(ctx, size, false) }

func (m *Monitor) admit(ctx context.Context, size int64, upload bool) error {
	// Most writes are accepted without the lock.
	if size < m.free.Load() {
		if m.limit == 0 {
			return nil
		}
		unchecked := m.unchecked.Add(size)
		if unchecked < m.shares().Unchecked() {
			return nil
		}
	}
	for {
		collecting, err := m.tryAdmit(size, upload)
		if collecting == nil {
			return err
		}
		select {
		case <-collecting:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// tryAdmit returns an error if the write does not fit into memory. If the write must wait for a
// garbage collection, tryAdmit returns a channel that is closed when that collection ends.
func (m *Monitor) tryAdmit(size int64, upload bool) (collecting <-chan struct{}, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case m.full:
		return nil, outOfMemory("this member has reached its memory limit of %d MiB", m.limit>>20)
	case len(m.fullPeers) > 0:
		return nil, outOfMemory("member %v has reached its memory limit", slices.Min(slices.Collect(maps.Keys(m.fullPeers))))
	case m.collecting != nil && size > m.allowance:
		return m.collecting, nil
	case m.collecting != nil:
		m.allowance -= size
	case m.limit > 0:
		free := min(m.Usable()-m.used, m.maxState-m.state())
		if size >= free {
			// Remember that even a small write was rejected. The next call of Measure takes this as
			// a sign that the member is out of memory.
			if size <= m.shares().Margin() && !upload {
				m.rejected = true
			}
			return nil, outOfMemory("a write of %d bytes exceeds the %d bytes that are free below the memory limit", size, max(0, free))
		}
		m.unchecked.Store(0)
	}
	return nil, nil // the state can have changed since free was read
}

// Borrow reports whether a write that [Monitor.Admit] has rejected may use the memory that is
// normally kept free (the budget's Reserve). Up to half of that memory can be borrowed.
//
// Use Borrow for writes that help to free memory. For example, a queue worker must mark a job as
// taken before it can delete the job.
func (m *Monitor) Borrow(size int64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.limit > 0 && m.used+m.borrowed+size >= m.ceiling() {
		return false
	}
	m.borrowed += size
	return true
}

// FitsState reports whether the stored data, including old revisions, can grow by size bytes. It
// ignores all other memory use, and can thus return true while memory is full. Use it only for a
// limited number of small keys.
func (m *Monitor) FitsState(size int64) bool { return m.limit == 0 || m.state()+size < m.ceiling() }

// ceiling returns the memory use, in bytes, up to which [Monitor.Borrow] and [Monitor.FitsState]
// accept writes. It is 15/16 of the memory limit.
func (m *Monitor) ceiling() int64 { return m.shares().Ceiling() }

func outOfMemory(format string, args ...any) error {
	return kv.WithNextStep(kv.Errorf(kv.ResourceExhausted, "%s: %w", fmt.Sprintf(format, args...), kv.ErrNoMemory),
		"delete keys, or give the member more memory and raise its --memory-limit; reads and deletes continue, and writes resume automatically")
}

// BeginUpload reserves memory for the upload of a large value. It returns an error if too little
// memory is free. The value needs twice its size, because the upload and the state machine each
// hold a copy. After success, the caller must call EndUpload.
//
// [Monitor.Admit] ignores the reserved memory, so that large values do not block other writes.
func (m *Monitor) BeginUpload(ctx context.Context, size int64) error {
	if m.limit > 0 {
		m.mu.Lock()
		m.readUse() // includes the last large value
		m.maxState = max(m.maxState, m.state()+m.Usable()-m.used)
		m.updateFree(time.Now())
		m.mu.Unlock()
	}
	uploading := m.uploading.Add(size)
	err := m.admit(ctx, uploading+size, true)
	if err != nil {
		m.uploading.Add(-size)
	}
	return err
}

// Fits reports whether BeginUpload(size) would succeed if more memory were free. The parameter
// reclaimable is the number of additional free bytes.
func (m *Monitor) Fits(size, reclaimable int64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.limit > 0 && len(m.fullPeers) == 0 && m.uploading.Load()+2*size < m.Usable()-m.used+reclaimable
}

// EndUpload releases the memory that BeginUpload has reserved.
func (m *Monitor) EndUpload(size int64) { m.uploading.Add(-size) }

func (m *Monitor) shares() resources.Budget { return resources.Budget(m.limit) }
