package limits

import (
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

// incompleteLimit limits the total memory of partly received client messages; see closeLargest.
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

// minAge is added to the age of each partly received message. When memory is short, the client with
// the highest product of buffered bytes and age is disconnected. Without minAge, that product would
// be 0 for a huge new message. Keep it small, so that stalled clients go first.
const minAge = 10 * time.Millisecond

func newIncompleteLimit(most int64, tell func(cut uint64)) *incompleteLimit {
	return &incompleteLimit{max: most, epoch: time.Now(), onClose: tell, sources: map[*Source]struct{}{}}
}

// Source counts the bytes of partly received messages, for one gRPC connection or one HTTP/1
// request body.
type Source struct {
	limit       *incompleteLimit
	closeSource func() // closes the source; called at most once

	mu      sync.Mutex
	ended   bool // closed by the limit, or released
	counted int64
	size    atomic.Int64 // a copy of counted
	// since is the time at which the first buffered byte arrived, in nanoseconds after limit.epoch.
	since atomic.Int64
}

// NewSource returns a [Source] that counts the memory of the partly received gRPC messages on this
// connection.
func (c *Account) NewSource() *Source {
	return &Source{limit: c.limits.incomplete, closeSource: c.pendingWrite.abort}
}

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
// exceeded, it closes connections and requests. It may close this Source's connection or request
// too.
func (a *Source) Enforce() { a.limit.closeLargest() }

func (a *Source) set(n int64) {
	if a.Count(n) {
		a.Enforce()
	}
}

// setLocked sets the number of buffered bytes to n. The caller holds a.mu. The result is true if
// the limit is exceeded. In this case, the caller must unlock a.mu and then call closeLargest.
func (a *Source) setLocked(n int64) (full bool) {
	change := n - a.counted
	if change == 0 || a.ended || a.limit.max == 0 {
		return false
	}
	if a.counted == 0 {
		a.since.Store(int64(time.Since(a.limit.epoch)))
	}
	a.counted = n
	a.size.Store(n)
	return a.limit.total.Add(change) > a.limit.max && change > 0
}

// Release stops counting this connection or request body towards the memory limit for partly
// received messages. This applies both to the bytes that are already buffered and to those that
// arrive later.
func (a *Source) Release() {
	a.mu.Lock()
	a.setLocked(0)
	a.ended = true
	a.mu.Unlock()
	a.limit.mu.Lock()
	delete(a.limit.sources, a)
	a.limit.mu.Unlock()
}

func (l *incompleteLimit) add(a *Source) {
	l.mu.Lock()
	defer l.mu.Unlock()
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.ended {
		l.sources[a] = struct{}{}
	}
}

// closeLargest frees the memory of partly received messages until their total is within the limit.
// It does so by closing connections and requests. Those with the highest cost go first, where cost
// = buffered bytes * age.
func (l *incompleteLimit) closeLargest() {
	var late []*Source
	l.mu.Lock()
	now := int64(time.Since(l.epoch) + minAge)
	for l.total.Load() > l.max {
		var worst *Source
		var most float64
		for a := range l.sources {
			if cost := float64(a.size.Load()) * float64(now-a.since.Load()); cost > most {
				worst, most = a, cost
			}
		}
		if worst == nil {
			break // the remaining sources are already ending
		}
		delete(l.sources, worst)
		worst.mu.Lock()
		worst.setLocked(0)
		worst.ended = true
		worst.mu.Unlock()
		late = append(late, worst)
	}
	l.mu.Unlock()
	for _, a := range late {
		a.closeSource()
		l.onClose(l.closed.Add(1))
	}
}

// countedBody wraps an HTTP/1 request body. It counts the received bytes of the current message,
// which stay in memory until the message is complete.
type countedBody struct {
	io.ReadCloser
	source Source
	read   int64 // bytes of the current message
	added  bool
	large  *largeBody // the same body if it can be large, otherwise nil
	// onEnd, if not nil, takes over the memory of a body that has arrived without a reservation.
	onEnd func(bytes int64)
}

// jsonBufferFactor estimates how many bytes of memory each received byte of JSON needs. It is 2
// because the JSON decoder grows its buffer by doubling.
const jsonBufferFactor = 2

var errIncompleteLimit = errors.New("request canceled: incomplete client requests use too much memory; try again")

// newBody wraps a request body to count its buffered bytes. closeSource must abort the request.
func (l *incompleteLimit) newBody(from io.ReadCloser, closeSource func()) *countedBody {
	return &countedBody{ReadCloser: from, source: Source{limit: l, closeSource: closeSource}}
}

// Read implements [io.Reader], and counts the bytes towards the memory limit for partly received
// messages. Messages of up to SmallMessage bytes are exempt, because they are no larger than the
// connection's own buffers.
func (b *countedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.read += int64(n)
	switch {
	case b.large != nil && b.large.memory != nil: // other memory is reserved for the request
		b.source.set(0)
	case err != nil:
		if b.onEnd != nil && b.read > SmallMessage {
			b.onEnd(jsonBufferFactor * b.read)
		}
		b.MessageComplete()
	case b.read > SmallMessage:
		if !b.added {
			b.added = true
			b.source.Register()
		}
		b.source.set(jsonBufferFactor * b.read)
		if b.source.hasEnded() {
			return n, errIncompleteLimit
		}
	}
	return n, err
}

// MessageComplete marks the end of a message in the request body. The bytes read so far no longer
// count towards the memory limit for incomplete messages.
func (b *countedBody) MessageComplete() {
	b.read = 0
	if b.added {
		b.source.set(0)
	}
}

func (a *Source) hasEnded() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.ended
}
