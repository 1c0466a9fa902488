package limits

import (
	"cmp"
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/sys/resources"
	"github.com/concord-kv/concord/internal/sys/workqueue"
)

// connTable contains the open client connections. While memory or file descriptors are scarce, it
// closes idle connections, or connections of the caller that uses the most of these resources.
type connTable struct {
	// Set before the first connection, then read only.
	epoch      time.Time
	incomplete *incompleteLimit // may be nil

	lastID atomic.Uint64

	// closing is the number of connections that were closed because of a limit, but still use
	// memory.
	closing atomic.Int64
	// lastSearch is the last time that shedAtAddress found no connection to close, or nil.
	// shedAtAddress does not search again until searchPause has passed.
	lastSearch atomic.Pointer[time.Time]

	// reclaiming lets one call at a time close idle connections. It guards lastReclaim, the last
	// time that reclaimIdle found none.
	reclaiming  sync.Mutex
	lastReclaim time.Time

	mu      sync.RWMutex
	open    map[uint64]*Account     // by ID
	callers map[uint64]*callerUsage // by [Account.callerKey]
	// descriptors limits client connections to file descriptor numbers below this value; 0 means no
	// limit. The remaining descriptors are reserved for files and for connections to other members.
	descriptors int

	// budget is the number of bytes that all clients together may use, or 0 for no limit.
	budget atomic.Int64
	// used is the number of bytes that all clients together use. transient is the part that belongs
	// to the requests and stacks of calls that end by themselves.
	used, transient atomic.Int64
	// These fields count the callers, the connections without a call or stream, and those with key
	// calls.
	callerCount, idle, working atomic.Int64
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
	return &connTable{
		epoch: time.Now(), open: map[uint64]*Account{}, callers: map[uint64]*callerUsage{},
		descriptors: limit - min(reservedDescriptors, limit/4), exceeded: make(chan struct{}, 1),
	}
}

// now returns the nanoseconds since the table was created.
func (t *connTable) now() int64 { return int64(time.Since(t.epoch)) }

// add adds c to the table and assigns its ID.
func (t *connTable) add(c *Account) {
	c.table, c.id = t, t.lastID.Add(1)
	c.usage.table = t
	c.usage.idleSince.Store(t.now())
	c.usage.bytes.Store(connMemory)
	c.keyCalls = workqueue.NewFront(math.MaxInt64)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.open[c.id] = c
	c.usage.moveTo(t.usageOf(c.address))
}

func (t *connTable) remove(c *Account) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c.aborted.Load() {
		t.closing.Add(-1)
	}
	c.usage.moveTo(nil)
	delete(t.open, c.id)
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

// closeIdle closes connections that have had no call for the time idleFor, until size bytes of
// memory are free or none remains. Beside a heavy caller, it spares a few recent ones.
func (t *connTable) closeIdle(size int64, idleFor time.Duration) (closed int) {
	shares, _, _ := t.sum()
	idle := t.listIdle(shares, idleFor)
	if shares.heaviest().isHeavy() {
		idle = t.spareLast(idle)
	}
	return t.closeFirst(idle, size, func(c *Account) bool { return c.usage.isIdleFor(idleFor) })
}

// freeDescriptors closes a batch of idle connections, or else of those of the busiest caller.
func (t *connTable) freeDescriptors() (closed int) {
	shares, _, _ := t.sum()
	isIdle := func(c *Account) bool { return c.usage.isIdleFor(0) }
	idle := t.listIdle(shares, 0)
	if len(shares.busiest().conns) > 0 {
		idle = t.spareLast(idle)
	}
	if closed := t.closeFirst(idle, closeBatch*connMemory, isIdle); closed > 0 {
		return closed
	}
	return t.shedBusiest(causeDescriptors, 0)
}

// listIdle returns the connections that have had no call for the time idleFor, in the order in
// which to close them. The next one always belongs to a client address with the most remaining idle
// connections, and among those has been idle for the longest time.
//
// A newly opened connection also counts as idle until its first call arrives. listIdle omits these
// new connections if they are fewer than the busy connections of the busiest caller; see
// callerShares.busiest.
func (t *connTable) listIdle(shares callerShares, idleFor time.Duration) []*Account {
	busy := len(shares.busiest().conns)
	t.mu.Lock()
	var idle []*Account
	since := map[*Account]int64{} // the order must not change during the sort
	for _, c := range t.open {
		if c.usage.isIdleFor(idleFor) && !c.aborted.Load() {
			since[c] = c.usage.idleSince.Load()
			idle = append(idle, c)
		}
	}
	t.mu.Unlock()
	if old := slices.DeleteFunc(slices.Clone(idle), (*Account).isNew); len(idle)-len(old) < busy {
		idle = old
	}
	byAge := func(a, b *Account) int { return cmp.Or(cmp.Compare(since[a], since[b]), cmp.Compare(a.id, b.id)) }
	slices.SortFunc(idle, byAge)
	perAddress := map[uint64]int{}
	remaining := map[*Account]int{} // what the address still has when it is the connection's turn
	for _, c := range slices.Backward(idle) {
		perAddress[c.address]++
		remaining[c] = perAddress[c.address]
	}
	slices.SortFunc(idle, func(a, b *Account) int { return cmp.Or(cmp.Compare(remaining[b], remaining[a]), byAge(a, b)) })
	return idle
}

// spareLast removes the last recently used connections from idle, up to closeBatch. Closing so few
// would gain little, and their next call may already be on its way.
func (t *connTable) spareLast(idle []*Account) []*Account {
	room := int64(closeBatch * connMemory)
	if budget := t.budget.Load(); budget > 0 {
		room = min(room, budget/idleShare)
	}
	for i := len(idle) - 1; i >= 0 && room > 0; i-- {
		usage := &idle[i].usage
		if size := usage.bytes.Load(); size <= room && !usage.isIdleFor(idleTime) {
			room -= size
			idle = slices.Delete(idle, i, i+1)
		}
	}
	return idle
}

// reclaimIdle closes some connections that have been idle for idleTime, if the connections without
// a call use more than their part of the budget. It returns their number.
func (t *connTable) reclaimIdle() (closed int) {
	if t.idle.Load()*connMemory <= t.budget.Load()/idleShare {
		return 0
	}
	t.reclaiming.Lock()
	defer t.reclaiming.Unlock()
	if time.Since(t.lastReclaim) < searchPause {
		return 0
	}
	budget := t.budget.Load()
	closed = t.closeIdleAbove(budget/idleShare, idleTime)
	if closed == 0 {
		// Connections that fill the budget by themselves are the load, even if just used.
		closed = t.closeIdleAbove(budget-2*budget/spareShare, 0)
	}
	if closed == 0 {
		t.lastReclaim = time.Now()
	}
	return closed
}

// closeIdleAbove is like closeIdle for one batch. It leaves the given bytes to the connections
// without a call.
func (t *connTable) closeIdleAbove(kept int64, idleFor time.Duration) (closed int) {
	idle := t.idle.Load() * connMemory
	if idle <= kept {
		return 0
	}
	batch := max(closeBatch*connMemory, idle/closeBatch) // each search is costly
	return t.closeIdle(min(idle-kept, batch), idleFor)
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
	return t.closeFirst(conns, size, anyConn)
}

func anyConn(*Account) bool { return true }

// closeFirst closes the first of conns that still satisfy mayClose, until size bytes are free.
func (t *connTable) closeFirst(conns []*Account, size int64, mayClose func(*Account) bool) (closed int) {
	for _, c := range conns {
		if size <= 0 {
			break
		}
		if t.abortIf(c, mayClose) {
			size -= c.usage.bytes.Load()
			closed++
		}
	}
	return closed
}

// limitMemory sets the total memory budget of all clients, in bytes. If the clients exceed the
// closing level, it closes connections. It returns the number of closed connections.
func (t *connTable) limitMemory(budget int64) (closed int) {
	t.budget.Store(budget)
	if !t.mustClose(0) {
		return 0
	}
	shares, total, idle := t.sum()
	excess := total - t.closingLevel()
	if excess <= 0 {
		return 0
	}
	heaviest := shares.heaviest()
	if size := heaviest.largestBytes; idle >= size {
		closed = t.closeIdle(min(excess, idle-size+1), 0)
		if closed > 0 || heaviest.largest == nil {
			return closed
		}
	}
	return t.shed(heaviest, excess)
}

// abort closes c because of a limit, and returns false if c was already closed. The memory of c is
// released later, when the gRPC or HTTP server notices that the connection is closed.
func (t *connTable) abort(c *Account) bool { return t.abortIf(c, anyConn) }

// abortIf is like abort, but checks mayClose last, because a call can start during a search.
func (t *connTable) abortIf(c *Account, mayClose func(*Account) bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	isClosed := c.aborted.Load() || t.open[c.id] != c
	if isClosed || !mayClose(c) {
		return false
	}
	c.aborted.Store(true)
	t.closing.Add(1)
	c.usage.moveTo(nil)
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
//
// If those are all new, it waits until their calls have ended or it may close them. Further new
// connections meanwhile wait in the queue of the listener.
func (t *connTable) makeRoom(c Conn) bool {
	if t.needsDescriptor(c) {
		return t.freeDescriptors() > 0
	}
	for waited := time.Duration(0); waited <= newConnTime; waited += recheckInterval {
		if !t.mustClose(connMemory) || t.closeIdle(closeBatch*connMemory, 0) > 0 {
			return true
		}
		shares, _, _ := t.sum()
		heaviest := shares.heaviest()
		if !heaviest.isHeavy() {
			return false
		}
		if t.shed(heaviest, closeBatch*connMemory) > 0 {
			return true
		}
		time.Sleep(recheckInterval)
	}
	return false
}

// get returns an open connection, or nil.
func (t *connTable) get(id gate.ConnID) *Account {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.open[uint64(id)]
}
