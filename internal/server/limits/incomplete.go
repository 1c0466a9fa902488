package limits

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// incompleteLimit limits the total memory of partly received client messages; see makeRoom.
// Per-user limits cannot do this, because the user is unknown until the whole message has arrived.
type incompleteLimit struct {
	// Set by newIncompleteLimit, then read only.
	max     int64 // bytes; 0 is no limit
	epoch   time.Time
	onClose func(cut uint64) // receives the number of sources closed so far

	// Safe for concurrent use.
	total   atomic.Int64
	closed  atomic.Uint64
	mu      sync.Mutex
	sources map[*Source]struct{} // all sources that have had incomplete messages
}

const (
	// minAge is added to the age of each partly received message. When memory is short, the client
	// with the highest product of buffered bytes and age is disconnected. Without minAge, that
	// product would be 0 for a huge new message. Keep it small, so that stalled clients go first.
	minAge = 10 * time.Millisecond
	// minSilence is the shortest pause after which a request can count as stalled.
	minSilence = time.Second
)

func newIncompleteLimit(most int64, tell func(cut uint64)) *incompleteLimit {
	return &incompleteLimit{max: most, epoch: time.Now(), onClose: tell, sources: map[*Source]struct{}{}}
}

func (l *incompleteLimit) now() int64 { return int64(time.Since(l.epoch)) }

// free returns the unused part of the limit. l may be nil.
func (l *incompleteLimit) free() int64 {
	if l == nil {
		return 0
	}
	return max(0, l.max-l.total.Load())
}

// isCrowded reports whether the remaining memory must be left to requests that need not wait.
func (l *incompleteLimit) isCrowded() bool { return l.max > 0 && l.total.Load() > l.max-l.max/4 }

// Source counts the bytes of partly received messages. It is either one request that the server can
// refuse by itself, or the other messages of a gRPC connection or of a streamed HTTP body.
type Source struct {
	limit *incompleteLimit
	// closeSource closes the connection, and is called at most once. If it is nil, the request is
	// refused instead.
	closeSource func()
	// The next fields are nil unless the source is one request. account may be nil even then.
	refused context.Context
	refuse  context.CancelFunc
	account *Account

	mu      sync.Mutex
	state   sourceState
	counted int64
	size    atomic.Int64 // a copy of counted
	// since and grewAt are the times at which the first and the last buffered byte arrived, in
	// nanoseconds after limit.epoch.
	since, grewAt atomic.Int64
	heldBack      atomic.Bool // the server lets the request wait for memory
}

type sourceState int

const (
	sourceArriving sourceState = iota
	sourceRefused              // its bytes count for the connection until the handler has dropped them
	sourceEnded                // closed by the limit, or released
)

// NewSource returns a [Source] that counts the memory of the partly received gRPC messages on this
// connection.
func (c *Account) NewSource() *Source {
	return &Source{limit: c.limits.incomplete, closeSource: c.pendingWrite.abort}
}

// NewRequest returns a registered [Source] for one gRPC request. See [Source.Refused].
func (c *Account) NewRequest() *Source {
	a := c.limits.incomplete.newRequest(c)
	a.Register()
	return a
}

func (l *incompleteLimit) newRequest(from *Account) *Source {
	a := &Source{limit: l, account: from}
	a.refused, a.refuse = context.WithCancel(context.Background())
	return a
}

// Refused is closed when the handler must drop the request and return [kv.ErrOverloaded].
func (a *Source) Refused() <-chan struct{} { return a.refused.Done() }

// Count records that n bytes of incomplete messages are now buffered. It returns true if the memory
// limit for such messages is exceeded. The caller must then release its own locks and call Enforce.
func (a *Source) Count(n int64) (full bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.setLocked(n)
}

// Register allows the server to close this Source's connection or request when partly received
// messages use too much memory. Call it once, when the Source first buffers data.
func (a *Source) Register() { a.limit.add(a) }

// Enforce applies the server-wide memory limit for partly received messages. While the limit is
// exceeded, it refuses requests or closes connections, which may include this Source.
func (a *Source) Enforce() { a.limit.makeRoom() }

func (a *Source) set(n int64) {
	if a.Count(n) {
		a.Enforce()
	}
}

// setLocked sets the number of buffered bytes to n. The caller holds a.mu. The result is true if
// the limit is exceeded. In this case, the caller must unlock a.mu and then call makeRoom.
func (a *Source) setLocked(n int64) (full bool) {
	change := n - a.counted
	if change == 0 || a.state == sourceEnded || a.limit.max == 0 {
		return false
	}
	if a.counted == 0 {
		a.since.Store(a.limit.now())
	}
	if change > 0 && a.isRequest() {
		a.grewAt.Store(a.limit.now())
	}
	a.counted = n
	a.size.Store(n)
	if a.state == sourceArriving {
		return a.limit.total.Add(change) > a.limit.max && change > 0
	}
	if a.account != nil {
		a.account.refusedBytes.Add(change)
		a.account.AddQueued(change)
	}
	return false
}

// Release stops counting this connection or request body towards the memory limit for partly
// received messages. This applies both to the bytes that are already buffered and to those that
// arrive later.
func (a *Source) Release() {
	a.enter(sourceEnded)
	a.limit.mu.Lock()
	delete(a.limit.sources, a)
	a.limit.mu.Unlock()
}

// enter moves the source to a later state, and its bytes to the counter of that state.
func (a *Source) enter(state sourceState) {
	a.mu.Lock()
	defer a.mu.Unlock()
	buffered := a.counted
	a.setLocked(0)
	a.state = max(a.state, state)
	a.setLocked(buffered)
}

func (a *Source) currentState() sourceState {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.state
}

func (a *Source) isRequest() bool { return a.refuse != nil }

// isStalled reports whether the client of a request has been silent for longer than it has sent. A
// fixed time would also hit the oldest requests on a congested link, so that none would finish.
func (a *Source) isStalled(now int64) bool {
	if a.heldBack.Load() {
		return false
	}
	active := time.Duration(a.grewAt.Load() - a.since.Load())
	silent := time.Duration(now - a.grewAt.Load())
	return silent >= max(active, minSilence) || active+silent > maxPause
}

func (l *incompleteLimit) add(a *Source) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if a.currentState() == sourceArriving {
		l.sources[a] = struct{}{}
	}
}

// makeRoom ends partly received messages until their total is within the limit.
func (l *incompleteLimit) makeRoom() {
	var closing []*Source
	l.mu.Lock()
	for l.total.Load() > l.max {
		a, isAtFault := l.choose()
		if a == nil {
			break // the remaining sources are already ending
		}
		delete(l.sources, a)
		if isAtFault && a.closeSource != nil {
			a.enter(sourceEnded)
			closing = append(closing, a)
		} else {
			a.enter(sourceRefused)
			a.refuse()
		}
	}
	l.mu.Unlock()
	for _, a := range closing {
		a.closeSource()
		l.onClose(l.closed.Add(1))
	}
}

// choose returns the source to end next. The caller holds l.mu. The order is:
//   - the costliest connection, if messages that cannot be refused use most of the memory
//   - the costliest stalled request
//   - the newest request of the caller whose requests use the most, which is not at fault
func (l *incompleteLimit) choose() (_ *Source, isAtFault bool) {
	now := l.now()
	var connection, stalled *Source
	var moving []*Source
	var ofConnections int64
	for a := range l.sources {
		switch size := a.size.Load(); {
		case size == 0:
		case !a.isRequest():
			ofConnections += size
			connection = costlier(connection, a, now)
		case a.isStalled(now):
			stalled = costlier(stalled, a, now)
		default:
			moving = append(moving, a)
		}
	}
	switch {
	case ofConnections > l.max/2:
		return connection, true
	case stalled != nil:
		return stalled, true
	}
	return newestOfHeaviest(moving), false
}

// newestOfHeaviest returns the newest request of the caller whose requests use the most, or nil.
func newestOfHeaviest(requests []*Source) (newest *Source) {
	sizes := map[uint64]int64{}
	for _, a := range requests {
		sizes[a.callerKey()] += a.size.Load()
	}
	var most int64
	for _, a := range requests {
		size := sizes[a.callerKey()]
		if newest == nil || cmp.Or(cmp.Compare(size, most), cmp.Compare(a.since.Load(), newest.since.Load())) > 0 {
			newest, most = a, size
		}
	}
	return newest
}

func (a *Source) callerKey() uint64 {
	if a.account == nil {
		return 0
	}
	return a.account.callerKey()
}

// costlier returns the source with the higher product of buffered bytes and age. a may be nil.
func costlier(a, b *Source, now int64) *Source {
	cost := func(s *Source) float64 { return float64(s.size.Load()) * float64(now+int64(minAge)-s.since.Load()) }
	if a == nil || cost(b) > cost(a) {
		return b
	}
	return a
}
