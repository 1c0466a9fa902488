package limits

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

// slowBody is a request body that arrives in pieces with pauses, on a
// connection with a read deadline.
type slowBody struct {
	http.ResponseWriter
	piece, pieces int
	left          int // unread bytes of the current piece
	pause         time.Duration
	deadline      time.Time
}

// SetReadDeadline is what [http.ResponseController] calls.
func (d *slowBody) SetReadDeadline(at time.Time) error {
	d.deadline = at
	return nil
}

func (d *slowBody) Read(p []byte) (int, error) {
	if d.left > 0 {
		n := copy(p, bytes.Repeat([]byte("x"), min(d.left, len(p))))
		d.left -= n
		return n, nil
	}
	if d.pieces == 0 {
		return 0, io.EOF
	}
	if left := time.Until(d.deadline); !d.deadline.IsZero() && left < d.pause {
		time.Sleep(max(0, left))
		return 0, os.ErrDeadlineExceeded
	}
	time.Sleep(d.pause)
	d.pieces--
	d.left = d.piece
	return d.Read(p)
}

func (d *slowBody) Close() error { return nil }

// TestMinRateBody checks that a body below the minimum rate is rejected at the
// deadline. A body that keeps the rate, or pauses once, must arrive completely,
// and then the connection has no deadline.
func TestMinRateBody(t *testing.T) {
	second := minBodyRate
	for name, test := range map[string]struct {
		drip     slowBody
		rejected time.Duration // 0: the body arrives completely
	}{
		"nothing":                {drip: slowBody{}},
		"at once":                {drip: slowBody{piece: 1 << 20, pieces: 1}},
		"at the rate for hours":  {drip: slowBody{piece: second, pieces: 10_000, pause: time.Second}},
		"a pause, then at once":  {drip: slowBody{piece: 1 << 20, pieces: 1, pause: bodyGrace - 1}},
		"small, within the time": {drip: slowBody{piece: 1, pieces: 29, pause: time.Second}},
		"a byte a second":        {drip: slowBody{piece: 1, pieces: 1000, pause: time.Second}, rejected: bodyGrace},
		"half the rate":          {drip: slowBody{piece: second / 2, pieces: 1000, pause: time.Second}, rejected: 2*bodyGrace - time.Second/2},
		"silence":                {drip: slowBody{piece: 1, pieces: 1, pause: time.Hour}, rejected: bodyGrace},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := test.drip
				d.ResponseWriter = httptest.NewRecorder()
				began := time.Now()
				r := &http.Request{Body: &d, ContentLength: int64(d.piece) * int64(d.pieces)}
				n, err := io.Copy(io.Discard, struct{ io.Reader }{newMinRateBody(r, http.NewResponseController(&d))})
				took := time.Since(began)
				switch {
				case test.rejected == 0 && (err != nil || n != r.ContentLength):
					t.Errorf("read %d bytes of %d in %v: error %v", n, r.ContentLength, took, err)
				case test.rejected == 0 && !d.deadline.IsZero():
					t.Error("the connection has a deadline after the end of the body")
				case test.rejected > 0 && (!errors.Is(err, os.ErrDeadlineExceeded) || took < bodyGrace || took > test.rejected+time.Second):
					t.Errorf("rejected after %v, want %v: error %v", took, test.rejected, err)
				}
			})
		})
	}
}
