package limits

import (
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/concord-kv/concord/internal/api/gate"
)

const (
	// A request body must arrive within bodyGrace, plus one second per minBodyRate bytes.
	bodyGrace   = 30 * time.Second
	minBodyRate = 64 << 10
)

// minRateBody is a request body that must arrive at a minimum rate. After the body has arrived, the
// request has no deadline, because a call may take any length of time.
type minRateBody struct {
	io.ReadCloser
	control *http.ResponseController
	started time.Time
	read    int64
}

func newMinRateBody(r *http.Request, c *http.ResponseController) io.ReadCloser {
	b := &minRateBody{ReadCloser: r.Body, control: c, started: time.Now()}
	b.extendDeadline()
	if r.ContentLength == 0 {
		b.clearDeadline()
	}
	return b
}

func (b *minRateBody) clearDeadline() { _ = b.control.SetReadDeadline(time.Time{}) }

// extendDeadline sets the read deadline for the next part of the body. It ignores errors, because
// an in-process connection does not support deadlines and works without them.
func (b *minRateBody) extendDeadline() {
	grace := bodyGrace
	if l, ok := b.ReadCloser.(*largeBody); ok {
		grace += l.waited // for memory
	}
	_ = b.control.SetReadDeadline(b.started.Add(grace + time.Duration(b.read)*time.Second/minBodyRate))
}

func (b *minRateBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.read += int64(n)
	switch {
	case err == nil:
		b.extendDeadline()
	case errors.Is(err, io.EOF):
		b.clearDeadline()
	}
	return n, err
}

// LimitBody wraps r.Body to enforce three limits: the minimum transfer rate, the memory limit for
// partly received requests, and the size maxBytes (0 means any size). The caller must call
// release() when the request has ended.
func (l *Limits) LimitBody(w http.ResponseWriter, r *http.Request, maxBytes int64) (release func()) {
	c := http.NewResponseController(w)
	large, _ := r.Body.(*largeBody)
	body := newMinRateBody(r, c)
	if maxBytes > 0 {
		body = http.MaxBytesReader(w, body, maxBytes)
	}
	account := l.open.get(gate.ConnOfRequest(r.Context()))
	held := &countedBody{ReadCloser: body, limits: l, source: l.incomplete.newRequest(account), large: large}
	held.source.closeSource = func() { _ = c.SetReadDeadline(time.Unix(1, 0)) }
	if large != nil {
		large.arriving = held.source
	}
	releaseCopies := func() {}
	if account != nil {
		held.onEnd = func(size int64) error {
			copies := requestCopiesJSON * size
			remove, err := account.charge(copies)
			if err != nil {
				return err
			}
			l.open.transient.Add(copies)
			releaseCopies = func() {
				l.open.transient.Add(-copies)
				remove()
			}
			return nil
		}
	}
	r.Body = held
	return func() {
		releaseCopies()
		wasRefused := held.source.currentState() == sourceRefused
		held.source.Release()
		if wasRefused && large == nil {
			// net/http would close the connection, and a client that still sends could miss the
			// response.
			_, _ = io.Copy(io.Discard, body)
		}
	}
}

// LimitStreamBody limits the memory for partly received messages in a streamed request body. It
// replaces r.Body; call the new body's method MessageComplete after reading each message.
//
// The callback abort must end the request. Call the returned function when the request has ended.
func (l *Limits) LimitStreamBody(r *http.Request, abort func()) (release func()) {
	held := &countedBody{ReadCloser: r.Body, limits: l, source: &Source{limit: l.incomplete, closeSource: abort}}
	r.Body = held
	return held.source.Release
}

// countedBody wraps an HTTP/1 request body. It counts the received bytes of the current message,
// which stay in memory until the message is complete.
type countedBody struct {
	io.ReadCloser
	limits *Limits
	source *Source
	read   int64 // bytes of the current message
	added  bool
	large  *largeBody // the same body if it can be large, otherwise nil
	// onEnd, if not nil, takes over the memory of a body that has arrived without a reservation. It
	// can refuse the request, which the handler has not yet copied.
	onEnd func(size int64) error
}

// jsonBufferFactor estimates how many bytes of memory each received byte of JSON needs. It is 2
// because the parts of a message are joined when it is complete.
const jsonBufferFactor = 2

var errIncompleteLimit = errors.New("request canceled: incomplete client requests use too much memory; try again")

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
		if b.onEnd != nil && b.read > SmallMessage && errors.Is(err, io.EOF) {
			if refusal := b.onEnd(b.read); refusal != nil {
				return n, refusal
			}
		}
		b.MessageComplete()
	case b.read > SmallMessage:
		if !b.added {
			b.added = true
			b.source.Register()
		}
		b.source.set(jsonBufferFactor * b.read)
		switch b.source.currentState() {
		case sourceRefused:
			return n, b.limits.RefuseArrival()
		case sourceEnded:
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
