package limits

import (
	"slices"
	"time"
)

func (c *Account) callerKey() uint64 {
	if owner := c.owner.Load(); owner != nil {
		return owner.key
	}
	return c.address
}

func (c *Account) callerName() string {
	if owner := c.owner.Load(); owner != nil {
		return owner.name
	}
	return addressPrefix + addressOfPeer(c.conn.RemoteAddr()).String()
}

// callerShare lists the busy connections of one caller, and their memory use. A connection is busy
// while it has calls in progress.
type callerShare struct {
	conns               []*Account
	largest             *Account // the connection that uses the most memory
	bytes, largestBytes int64
}

// isHeavy reports whether the caller uses enough to lose connections for those of others.
func (s *callerShare) isHeavy() bool { return s.bytes > closeBatch*connMemory }

// callerShares is indexed by [Account.callerKey].
type callerShares map[uint64]*callerShare

// sum returns three sums of the memory that connections use: for each caller, for all connections,
// and for idle connections. A connection without calls is idle, and does not count for its caller.
func (t *connTable) sum() (shares callerShares, total, idle int64) {
	shares = callerShares{}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.open {
		if c.aborted.Load() {
			continue
		}
		n, key := c.usage.bytes.Load(), c.callerKey()
		total += n
		if c.usage.calls.Load() == 0 {
			idle += n
			continue
		}
		s := shares[key]
		if s == nil {
			s = new(callerShare)
			shares[key] = s
		}
		s.conns, s.bytes = append(s.conns, c), s.bytes+n
		if n > s.largestBytes {
			s.largest, s.largestBytes = c, n
		}
	}
	return shares, total, idle
}

// heaviest returns the entry of the caller whose connections use the most memory. If no caller uses
// memory, it returns an empty callerShare.
func (all callerShares) heaviest() *callerShare {
	most := new(callerShare)
	for _, s := range all {
		if s.bytes > most.bytes {
			most = s
		}
	}
	return most
}

// busiest finds the caller with the most active connections, and returns these connections. A
// connection is active while it has calls in progress. The result is empty if no caller has more
// than closeBatch of them.
func (all callerShares) busiest() *callerShare {
	most := new(callerShare)
	for _, s := range all {
		if len(s.conns) > max(len(most.conns), closeBatch) {
			most = s
		}
	}
	return most
}

// shedBusiest closes some connections of the client that has the most active connections, and
// returns how many it has closed. It does nothing if that client has no more than the tolerated
// number.
func (t *connTable) shedBusiest(cause string, tolerated int) (closed int) {
	shares, _, _ := t.sum()
	s := shares.busiest()
	if len(s.conns) <= tolerated {
		return 0
	}
	return t.reportShed(s, cause, t.closeBusy(s.conns, closeBatch*connMemory))
}

// searchPause is how long shedAtAddress skips its search after it has found no connection to close.
// The search scans all connections, so it is too expensive to repeat for each rejected connection.
const searchPause = 100 * time.Millisecond

// shedAtAddress closes some connections of each authenticated client that has too many from the
// given address. It returns how many it has closed.
func (t *connTable) shedAtAddress(address uint64, tolerated int) (closed int) {
	if last := t.lastSearch.Load(); last != nil && time.Since(*last) < searchPause {
		return 0
	}
	shares, _, _ := t.sum()
	delete(shares, address) // the anonymous clients
	for _, s := range shares {
		s.conns = slices.DeleteFunc(s.conns, func(c *Account) bool { return c.address != address })
		if len(s.conns) > tolerated {
			closed += t.reportShed(s, causeAddress, t.closeBusy(s.conns, closeBatch*connMemory))
		}
	}
	if closed == 0 {
		t.lastSearch.Store(new(time.Now()))
	}
	return closed
}

// shed closes connections of one client, aiming to free the given number of bytes.
func (t *connTable) shed(s *callerShare, size int64) (closed int) {
	if len(s.conns) > closeBatch && int64(len(s.conns))*connMemory > s.largestBytes {
		// The client's memory is spread over many small connections, so close several of them.
		closed = t.closeBusy(s.conns, size)
	} else if t.abort(s.largest) {
		closed = 1
	}
	return t.reportShed(s, causeMemory, closed)
}

func (t *connTable) reportShed(s *callerShare, cause string, closed int) int {
	if closed > 0 && t.onShed != nil {
		t.onShed(s, cause, closed)
	}
	return closed
}
