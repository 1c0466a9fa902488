package limits

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/sys/resources"
)

// Estimated memory in bytes of each connection, of each call in progress, and of each watch.
const (
	connMemory  = 56 << 10
	CallMemory  = 12 << 10
	watchMemory = 512
)

// connTable contains the open client connections. While memory or file descriptors are scarce, it
// closes idle connections, or connections of the caller that uses the most of these resources.
type connTable struct {
	clock atomic.Uint64 // number of connections so far; serves as a coarse clock for connUsage.lastCall
	// changed is true if the memory use of a connection may have changed since the last call of
	// limitMemory. While it is false, limitMemory does not scan the connections, which saves CPU
	// time on an idle member.
	changed atomic.Bool

	// closing is the number of connections that were closed because of a limit, but still use
	// memory.
	closing atomic.Int64
	// lastSearch is the last time that shedAtAddress found no connection to close, or nil.
	// shedAtAddress does not search again until searchPause has passed.
	lastSearch atomic.Pointer[time.Time]

	mu   sync.Mutex
	open map[uint64]*Account // by ID
	// descriptors limits client connections to file descriptor numbers below this value; 0 means no
	// limit. The remaining descriptors are reserved for files and for connections to other members.
	descriptors int

	// budget is the number of bytes that all clients together may use, or 0 for no limit.
	budget atomic.Int64
	// used is the number of bytes that all clients together use. limitMemory recomputes it.
	used atomic.Int64
	// scarce identifies the callers that use the most memory. It is nil unless the last call of
	// limitMemory found that clients had almost used up their memory budget.
	scarce atomic.Pointer[scarcity]
	// onShed, if not nil, is called after the server has closed active connections of a client to
	// enforce a limit.
	onShed func(s *callerShare, cause string, closed int)
	// exceeded wakes up watchMemory when clients use more memory than the budget.
	exceeded chan struct{}
}

// reservedDescriptors is the number of file descriptors that client connections may not use. At
// most a quarter of the file descriptor limit of the process is reserved.
const reservedDescriptors = 256

// closeBatch is the number of connections that the server closes at once to admit a new connection.
const closeBatch = 16

func newConnTable() *connTable {
	limit := resources.DescriptorLimit()
	return &connTable{open: map[uint64]*Account{}, descriptors: limit - min(reservedDescriptors, limit/4), exceeded: make(chan struct{}, 1)}
}

// add adds c to the table and assigns its ID.
func (t *connTable) add(c *Account) {
	c.table, c.id = t, t.clock.Add(1)
	c.usage.table = t
	c.usage.lastCall.Store(c.id)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.open[c.id] = c
	t.markChanged()
}

func (t *connTable) remove(c *Account) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c.aborted.Load() {
		t.closing.Add(-1)
	} else if t.budget.Load() > 0 { // see makeRoom
		t.used.Add(-connMemory)
	}
	delete(t.open, c.id)
	t.markChanged()
}

type connUsage struct {
	calls    atomic.Int64 // calls and streams in progress
	watches  atomic.Int64
	other    atomic.Int64  // bytes, see connTable.addMemory
	lastCall atomic.Uint64 // value of clock at the start of the last call
	table    *connTable
}

// setCalls sets the number of calls in progress. started is true if a call has just started.
func (u *connUsage) setCalls(n int, started bool) {
	u.calls.Store(int64(n))
	if started {
		u.lastCall.Store(u.table.clock.Load())
	}
	u.table.markChanged()
}

// add adds n to u.watches or u.other.
func (u *connUsage) add(counter *atomic.Int64, n int64) {
	counter.Add(n)
	u.table.markChanged()
}

func (t *connTable) markChanged() {
	// Read t.changed first, and set it only if it is false. An atomic write in every call would
	// move its cache line back and forth between CPUs.
	if !t.changed.Load() {
		t.changed.Store(true)
	}
}

func (u *connUsage) bytes() int64 {
	return connMemory + u.calls.Load()*CallMemory + u.watches.Load()*watchMemory + u.other.Load()
}

// needsDescriptor reports whether the process is running out of file descriptors. That is so if a
// client connection has received one of the highest numbers, which are reserved for files and peer
// connections.
func (t *connTable) needsDescriptor(c Conn) (scarce bool) {
	s, ok := c.(syscall.Conn)
	if !ok || t.descriptors <= 0 {
		return false
	}
	if raw, err := s.SyscallConn(); err == nil {
		// The kernel assigns the lowest free number.
		_ = raw.Control(func(fd uintptr) { scarce = int(fd) >= t.descriptors }) // an error means that c is closed
	}
	return scarce
}

// closeIdle closes idle connections, which have no calls in progress, until size bytes of memory
// are free or no idle connection remains. It begins with the client address that has the most idle
// connections. Among the connections of one address, it first closes the one that has been idle for
// the longest time.
//
// A newly opened connection also counts as idle until its first call arrives. closeIdle spares
// these new connections if they are fewer than the busy connections of the busiest caller; see
// connTable.busiest.
func (t *connTable) closeIdle(size int64) (closed int) {
	busy := len(t.busiest().conns)
	t.mu.Lock()
	var idle []*Account
	perAddress := map[uint64]int{}
	for _, c := range t.open {
		if c.usage.calls.Load() == 0 && !c.aborted.Load() {
			idle = append(idle, c)
			perAddress[c.address]++
		}
	}
	t.mu.Unlock()
	if old := slices.DeleteFunc(slices.Clone(idle), (*Account).isNew); len(idle)-len(old) < busy {
		idle = old
	}
	slices.SortFunc(idle, func(a, b *Account) int {
		return cmp.Or(cmp.Compare(perAddress[b.address], perAddress[a.address]),
			cmp.Compare(a.usage.lastCall.Load(), b.usage.lastCall.Load()))
	})
	return t.closeFirst(idle, size)
}

// newConnTime is how long a new connection is safe from being closed by closeBusy. This gives a
// short request time to finish.
const newConnTime = time.Second

func (c *Account) isNew() bool { return time.Since(c.opened) < newConnTime }

// closeBusy tries to free size bytes of memory by closing some of the given connections.
func (t *connTable) closeBusy(conns []*Account, size int64) (closed int) {
	// Spare the connections that were just opened, so that short requests can finish.
	conns = slices.DeleteFunc(slices.Clone(conns), (*Account).isNew)
	// Close the newest connections first, so that long-running clients stay connected.
	slices.SortFunc(conns, func(a, b *Account) int { return cmp.Compare(b.id, a.id) })
	return t.closeFirst(conns, size)
}

func (t *connTable) closeFirst(conns []*Account, size int64) (closed int) {
	for _, c := range conns {
		if size <= 0 {
			break
		}
		if t.abort(c) {
			size -= c.usage.bytes()
			closed++
		}
	}
	return closed
}

// limitMemory sets the total memory budget of all clients, in bytes. If the clients exceed the
// budget, it closes connections. It returns the number of closed connections.
func (t *connTable) limitMemory(budget int64) (closed int) {
	t.budget.Store(budget)
	if t.changed.Swap(false) {
		t.used.Store(t.total())
	}
	if !isScarce(t.used.Load(), budget) {
		t.scarce.Store(nil)
		return 0
	}
	shares, total, idle := t.sum()
	heaviest := shares.heaviest()
	t.scarce.Store(newScarcity(shares, heaviest))
	if total <= budget {
		return 0
	}
	if size := heaviest.largestBytes; idle >= size {
		closed = t.closeIdle(min(total-budget, idle-size+1))
		if closed > 0 || heaviest.largest == nil {
			return closed
		}
	}
	return t.shed(heaviest, total-budget)
}

// abort closes c because of a limit, and returns false if c was already closed. The memory of c is
// released later, when the gRPC or HTTP server notices that the connection is closed.
func (t *connTable) abort(c *Account) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c.aborted.Load() || t.open[c.id] != c {
		return false
	}
	c.aborted.Store(true)
	t.closing.Add(1)
	t.markChanged()
	c.pendingWrite.abort()
	return true
}

func (t *connTable) waitForClosing(ctx context.Context) {
	for t.closing.Load() > closeBatch && ctx.Err() == nil {
		time.Sleep(time.Millisecond)
	}
}

// makeRoom reports whether the server can accept the new connection c. If memory or file
// descriptors are scarce, it closes idle connections. If none is idle, it closes connections of the
// client that uses the most of the scarce resource.
func (t *connTable) makeRoom(c Conn) bool {
	defer t.markChanged()
	if budget := t.budget.Load(); (budget == 0 || t.used.Add(connMemory) <= budget) && !t.needsDescriptor(c) {
		return true
	}
	n := t.closeIdle(closeBatch * connMemory)
	if n == 0 && t.needsDescriptor(c) {
		n = t.shedBusiest(causeDescriptors, 0)
	} else if n == 0 {
		shares, total, _ := t.sum() // t.used still includes the calls that have ended since the last check
		t.used.Store(total + connMemory)
		if total+connMemory <= t.budget.Load() {
			return true
		}
		if heaviest := shares.heaviest(); heaviest.bytes > closeBatch*connMemory {
			n = t.shed(heaviest, closeBatch*connMemory)
		}
	}
	t.used.Add(int64(-n) * connMemory)
	return n > 0
}

// isScarce reports whether clients use more than 7/8 of their budget. A budget of 0 means no limit.
func isScarce(used, budget int64) bool { return budget > 0 && used > budget-budget/8 }

// addWatches counts the memory of n new watches for the connection c and for all clients together.
// A negative n means that watches have ended. If c is nil, addWatches does nothing.
func (t *connTable) addWatches(c *Account, n int64) {
	if c != nil {
		c.usage.add(&c.usage.watches, n)
		t.used.Add(n * watchMemory)
	}
}

// addMemory adds bytes to the memory use of the connection c, and returns a function that subtracts
// them again. It returns nil instead if the bytes would exceed the memory budget of all clients. If
// c is nil, nothing is counted.
func (t *connTable) addMemory(c *Account, bytes int64) (remove func()) {
	if c == nil {
		return func() {}
	}
	budget := t.budget.Load()
	if t.scarce.Load().spares(c, bytes) {
		// Raise the memory budget slightly for a client that uses little memory. To get back within
		// the budget, limitMemory later closes connections of the client that uses the most.
		budget += budget / 16
	}
	if t.used.Add(bytes) > budget && budget > 0 {
		t.used.Add(-bytes)
		return nil
	}
	c.usage.add(&c.usage.other, bytes)
	return func() {
		c.usage.add(&c.usage.other, -bytes)
		t.used.Add(-bytes)
	}
}

// addUsed adds bytes, which can be negative, to the memory use of the connection c. If this exceeds
// the memory budget of all clients, watchMemory wakes up early.
func (t *connTable) addUsed(c *Account, bytes int64) {
	c.usage.add(&c.usage.other, bytes)
	if budget := t.budget.Load(); t.used.Add(bytes) > budget && budget > 0 && bytes > 0 {
		select {
		case t.exceeded <- struct{}{}:
		default:
		}
	}
}

// get returns an open connection, or nil.
func (t *connTable) get(id gate.ConnID) *Account {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.open[uint64(id)]
}
