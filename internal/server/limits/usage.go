package limits

import (
	"sync"
	"sync/atomic"
	"time"
)

// Estimated memory in bytes of each connection, of each call in progress, and of each watch.
const (
	connMemory  = 56 << 10
	CallMemory  = 12 << 10
	watchMemory = 512
)

// callerUsage is the sum of the open connections of one caller.
type callerUsage struct {
	key          uint64
	bytes, conns atomic.Int64
}

// connUsage counts the memory of a connection. Each change also changes the sums of its caller and
// of all clients.
type connUsage struct {
	table *connTable

	mu sync.Mutex // guards changes of the next fields; a reader needs no lock
	// caller is nil after the connection was closed. It then no longer counts in any sum.
	caller atomic.Pointer[callerUsage]
	bytes  atomic.Int64
	calls  atomic.Int64 // calls and streams in progress
	// idleSince is the value of [connTable.now] at the end of the last call, or at the opening.
	idleSince atomic.Int64
}

// add counts bytes, which can be negative. If the clients exceed their budget, it wakes
// [Limits.watchMemory].
func (u *connUsage) add(bytes int64) {
	u.mu.Lock()
	u.addLocked(bytes)
	u.mu.Unlock()
	if bytes > 0 && u.table.isAboveBudget(0) {
		select {
		case u.table.exceeded <- struct{}{}:
		default:
		}
	}
}

func (u *connUsage) addLocked(bytes int64) {
	u.bytes.Add(bytes)
	if caller := u.caller.Load(); caller != nil {
		caller.bytes.Add(bytes)
		u.table.used.Add(bytes)
	}
}

// setCalls sets the number of calls in progress. It does not wake [Limits.watchMemory], because the
// server soon refuses the calls that do not fit.
func (u *connUsage) setCalls(n int) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if n == 0 {
		u.idleSince.Store(u.table.now())
	}
	before := u.calls.Swap(int64(n))
	u.addLocked((int64(n) - before) * CallMemory)
	switch {
	case u.caller.Load() == nil:
	case before == 0 && n > 0:
		u.table.idle.Add(-1)
	case before > 0 && n == 0:
		u.table.idle.Add(1)
	}
}

// isIdleFor reports whether the connection has had no call or stream for the given time.
func (u *connUsage) isIdleFor(d time.Duration) bool {
	return u.calls.Load() == 0 && u.table.now()-u.idleSince.Load() >= int64(d)
}

// variableBytes returns the memory without the estimates for the connection and its calls.
func (u *connUsage) variableBytes() int64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.bytes.Load() - connMemory - u.calls.Load()*CallMemory
}

// moveTo lets the connection count for another caller, or for none if to is nil. The table's mutex
// must be locked.
func (u *connUsage) moveTo(to *callerUsage) {
	u.mu.Lock()
	defer u.mu.Unlock()
	t, from := u.table, u.caller.Swap(to)
	if from != nil {
		u.countFor(from, -1)
		if from.conns.Load() == 0 {
			delete(t.callers, from.key)
		}
	}
	if to != nil {
		u.countFor(to, 1)
	}
	t.callerCount.Store(int64(len(t.callers)))
}

// countFor adds the connection to the sums if sign is 1, and subtracts it if sign is -1.
func (u *connUsage) countFor(caller *callerUsage, sign int64) {
	bytes := sign * u.bytes.Load()
	caller.conns.Add(sign)
	caller.bytes.Add(bytes)
	u.table.used.Add(bytes)
	if u.calls.Load() == 0 {
		u.table.idle.Add(sign)
	}
}

// usageOf returns the sum of the caller with this key, which may be new. The caller holds t.mu.
func (t *connTable) usageOf(key uint64) *callerUsage {
	if t.callers[key] == nil {
		t.callers[key] = &callerUsage{key: key}
	}
	return t.callers[key]
}

// assign records owner as the caller that uses the connection c, which may be nil.
func (t *connTable) assign(c *Account, owner *caller) {
	if c == nil || c.owner.Load() == owner {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	c.owner.Store(owner)
	if current := c.usage.caller.Load(); current != nil && current.key != owner.key {
		c.usage.moveTo(t.usageOf(owner.key))
	}
}

// isAboveBudget reports whether the clients would exceed their budget with more bytes.
func (t *connTable) isAboveBudget(more int64) bool {
	budget := t.budget.Load()
	return budget > 0 && t.used.Load()+more > budget
}

// closingLevel returns the memory of clients above which the server closes connections. Requests
// arrive before the server can refuse them, and must not cost admitted calls their connection. So
// calls that end by themselves may borrow what the limit for incomplete messages has free.
func (t *connTable) closingLevel() int64 {
	return t.budget.Load() + min(t.transient.Load(), t.incomplete.free())
}

// mustClose reports whether the server has to close connections if clients use more bytes.
func (t *connTable) mustClose(more int64) bool {
	return t.isAboveBudget(more) && t.used.Load()+more > t.closingLevel()
}

// reportedBytes returns [Usage.ConnectionBytes].
func (t *connTable) reportedBytes() (bytes int64) {
	if t.budget.Load() > 0 {
		return t.used.Load()
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, c := range t.open {
		bytes += c.usage.variableBytes()
	}
	return bytes
}
