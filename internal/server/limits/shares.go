package limits

import (
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/api/gate"
)

// assign records owner as the caller that uses the connection id, and returns the account of this connection. It returns nil if the
// connection is not open.
func (t *connTable) assign(id gate.ConnID, owner *caller) *Account {
	c := t.get(id)
	if c != nil {
		c.owner.Store(owner)
	}
	return c
}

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

// callerShare lists the busy connections of one caller, and their memory use. A connection is busy while it has calls in progress.
type callerShare struct {
	conns               []*Account
	largest             *Account // the connection that uses the most memory
	bytes, largestBytes int64
}

// callerShares is indexed by [Account.callerKey].
type callerShares map[uint64]*callerShare

// sum adds up the memory use of the connections. total is for all connections, and idle is for those without calls.
func (t *connTable) sum() (shares callerShares, total, idle int64) {
	shares = callerShares{}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.open {
		if c.aborted.Load() {
			continue
		}
		n, key := c.usage.bytes(), c.callerKey()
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

// total returns the memory use of all connections, like the second result of sum, but allocates no memory.
func (t *connTable) total() (bytes int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.open {
		if !c.aborted.Load() {
			bytes += c.usage.bytes()
		}
	}
	return bytes
}

// heaviest returns the entry of the caller whose connections use the most memory. If no caller uses memory, it returns an empty
// callerShare.
func (all callerShares) heaviest() *callerShare {
	most := new(callerShare)
	for _, s := range all {
		if s.bytes > most.bytes {
			most = s
		}
	}
	return most
}

// busiest returns the busy connections of the caller that has the most of them. A connection is busy while it has calls in
// progress. The result is empty unless this caller has more than closeBatch busy connections.
func (t *connTable) busiest() *callerShare {
	shares, _, _ := t.sum()
	most := new(callerShare)
	for _, s := range shares {
		if len(s.conns) > max(len(most.conns), closeBatch) {
			most = s
		}
	}
	return most
}

// shedBusiest finds the caller that has the most connections with calls in progress. If their number exceeds the parameter tolerated,
// shedBusiest closes some of them. It returns the number of closed connections.
func (t *connTable) shedBusiest(cause string, tolerated int) (closed int) {
	s := t.busiest()
	if len(s.conns) <= tolerated {
		return 0
	}
	return t.reportShed(s, cause, t.closeBusy(s.conns, closeBatch*connMemory))
}

// searchPause is the time for which shedAtAddress does nothing after a scan that has closed no connection. The scan examines
// all connections, and the pause keeps the rejection of a connection cheap.
const searchPause = 100 * time.Millisecond

// shedAtAddress counts the connections of each user or token from the given client address. If a count exceeds the parameter
// tolerated, it closes some connections of that user or token. It returns the number of closed connections.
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

// shed closes connections of the caller s, in order to free the given number of bytes of memory. If the caller has many connections
// that each use little memory, shed closes the newest ones. Otherwise it closes the connection that uses the most memory.
func (t *connTable) shed(s *callerShare, size int64) (closed int) {
	if len(s.conns) > closeBatch && int64(len(s.conns))*connMemory > s.largestBytes {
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

// scarcity identifies the callers that use the most memory while memory is scarce. connTable.admit restricts their new streams and
// watches. A scarcity is immutable.
type scarcity struct {
	// threshold is the memory use, in bytes, from which a caller counts as a heavy user. It is half of the highest use of any caller.
	threshold int64
	// heavy contains the callers that use at least threshold bytes. It maps each caller's key to the memory use of the caller's
	// largest connection.
	heavy map[uint64]int64
}

// newScarcity determines which callers in shares use the most memory. It returns nil if no connection has a call in progress.
func newScarcity(shares callerShares, heaviest *callerShare) *scarcity {
	if len(shares) == 0 {
		return nil
	}
	s := &scarcity{threshold: heaviest.bytes / 2, heavy: map[uint64]int64{}}
	for key, share := range shares {
		if share.bytes >= s.threshold {
			s.heavy[key] = share.largestBytes
		}
	}
	return s
}

// admit reports whether the client may open another stream or watch on the connection c. While memory is scarce, it returns false for
// the callers that use the most memory. There is an exception if c itself uses little memory, because c may then belong to another
// program that only has the same credentials.
func (t *connTable) admit(c *Account) bool {
	if c == nil {
		return true
	}
	if s := t.scarce.Load(); s != nil {
		if largest, heavy := s.heavy[c.callerKey()]; heavy {
			return c.usage.bytes() < largest/2
		}
		return c.usage.bytes() < s.threshold
	}
	// Also check the current memory use, because a fast client can use up the memory budget before limitMemory has set t.scarce.
	used := t.used.Load()
	return !isScarce(used, t.budget.Load()) || c.usage.bytes() < used/2
}
