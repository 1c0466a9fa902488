package limits

import (
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

// incompleteLimit limits the memory of partly received client messages. The per-caller limits cannot do this, because the server
// identifies the caller only after gRPC has buffered the whole message. Above the limit, the server closes gRPC connections and
// HTTP/1 requests. It first closes the one with the highest product of buffered bytes and their age. Clients that send quickly are
// therefore closed last.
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

// Above the limit, the server first closes the connection or request with the highest product of
// buffered bytes and age. The server adds minAge to each age, so that the product is not 0 for a
// large message that has only just arrived. minAge is small, so that the server still closes
// stalled clients before clients that send quickly.
const minAge = 10 * time.Millisecond

func newIncompleteLimit(most int64, tell func(cut uint64)) *incompleteLimit {
	return &incompleteLimit{max: most, epoch: time.Now(), onClose: tell, sources: map[*Source]struct{}{}}
}

// Source counts the incomplete messages of one gRPC connection or one HTTP/1 request body.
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

// NewSource returns a [Source] that counts the memory of the partly received gRPC messages on this connection.
func (c *Account) NewSource() *Source {
	return &Source{limit: c.limits.incomplete, closeSource: c.pendingWrite.abort}
}

// Count sets the number of buffered bytes to n. If the result is true, the limit is exceeded, and
// the caller must call Enforce after it has released its own locks.
func (a *Source) Count(n int64) (full bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.setLocked(n)
}

// Register makes this connection or request a candidate for being closed when partly received messages exceed their memory limit. Call it
// once, when the source has buffered bytes for the first time.
func (a *Source) Register() { a.limit.add(a) }

// Enforce closes connections and requests until the partly received messages of all clients are within their memory limit. It can also
// close the connection or request of the receiver a.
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

// Release removes the buffered bytes of this source from the total. Later bytes are not counted.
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

// closeLargest closes connections and requests until the partly received messages of all clients are within their memory limit. It starts
// with the one that has the highest product of buffered bytes and their age.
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

// countedBody counts the buffered bytes of an HTTP/1 request body until they
// form a complete message.
type countedBody struct {
	io.ReadCloser
	source Source
	read   int64 // bytes of the current message
	added  bool
	large  *largeBody // the same body if it can be large, otherwise nil
}

// jsonBufferFactor is the number of bytes in memory per received byte: the JSON decoder
// doubles its buffer when it is full.
const jsonBufferFactor = 2

var errIncompleteLimit = errors.New("request canceled: incomplete client requests use too much memory; try again")

// newBody wraps a request body to count its buffered bytes. closeSource must abort the request.
func (l *incompleteLimit) newBody(from io.ReadCloser, closeSource func()) *countedBody {
	return &countedBody{ReadCloser: from, source: Source{limit: l, closeSource: closeSource}}
}

// Read implements [io.Reader]. A message of at most SmallMessage bytes does not count towards the
// limit for incomplete messages, because it is no larger than the buffers of the connection.
func (b *countedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.read += int64(n)
	switch {
	case err != nil:
		b.MessageComplete()
	case b.large != nil && b.large.memory != nil: // other memory is reserved for the request
		b.source.set(0)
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

// MessageComplete releases the memory of the bytes that were read so far.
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
