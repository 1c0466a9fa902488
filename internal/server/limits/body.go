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
	held := l.incomplete.newBody(body, func() { _ = c.SetReadDeadline(time.Unix(1, 0)) })
	held.large = large
	if account := l.open.get(gate.ConnOfRequest(r.Context())); account != nil {
		held.onEnd = func(bytes int64) { account.countUntil(r.Context(), bytes) }
	}
	r.Body = held
	return held.source.Release
}

// LimitStreamBody limits the memory for partly received messages in a streamed request body. It
// replaces r.Body; call the new body's method MessageComplete after reading each message.
//
// The callback abort must end the request. Call the returned function when the request has ended.
func (l *Limits) LimitStreamBody(r *http.Request, abort func()) (release func()) {
	held := l.incomplete.newBody(r.Body, abort)
	r.Body = held
	return held.source.Release
}
