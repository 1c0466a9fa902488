package transport

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/sys/backoff"
)

const (
	maxStreamFrame = 256 << 10
	// streamFrame is the size in bytes of the data frames that a stream sends. A stream times out
	// unless at least one such frame is transmitted per StreamTimeout.
	streamFrame = 32 << 10
	// maxErrorText is the maximum size of an error text. Longer texts are truncated.
	maxErrorText = 4 << 10
	// maxStreamDelay caps the backoff of SendStream. After a failure, SendStream can sleep up to
	// this long before it returns the error.
	maxStreamDelay = 30 * time.Second
)

// RemoteError is an error that the handler of the other process has returned.
type RemoteError struct{ Text string }

// Error returns the text of the remote error.
func (e *RemoteError) Error() string { return e.Text }

var errUnread = errors.New("transport: the handler did not read the whole stream")

// SendStream sends a stream on a separate connection: a header of at most MaxCall bytes,
// and the data that the function write produces.
//
// It returns nil if the other side's ReceiveStream has read all data and returned nil.
// Otherwise it returns the error of ReceiveStream as a [RemoteError], or the error of
// write. The transfer fails if ctx ends, the peer is removed, or no data can be sent for
// StreamTimeout. Writes then also return an error. After all data was sent, only ctx
// limits how long ReceiveStream may take.
//
// After a RemoteError or an error of write, SendStream returns only after a pause, which doubles
// with each such failure in a row. A peer with a full disk would otherwise receive the same
// snapshot again and again. The pause comes after the failure and not before the next stream, so
// that the caller can then check whether a stream is still needed.
func (t *Transport) SendStream(ctx context.Context, to uint64, header []byte, write func(io.Writer) error) error {
	p := t.findPeer(to)
	switch {
	case p == nil:
		return ErrUnknownPeer
	case len(header) > t.cfg.MaxCall:
		return ErrTooLarge
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(p.ctx, func() { cancel(ErrClosed) })()
	delay := time.Duration(p.streamDelay.Swap(0))
	conn, err := t.dialStream(ctx, p)
	if err != nil {
		return contextError(ctx, err)
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()

	var reader sync.WaitGroup
	var responseErr error
	reader.Go(func() {
		_, responseErr = readResponse(newTimeoutConn(conn, t.cfg.StreamTimeout), maxErrorText)
		conn.Close() // the exchange is complete; this ends a blocked write
	})
	out := &streamWriter{conn: newTimeoutConn(conn, t.cfg.StreamTimeout)}
	err = out.stream(header, write)
	failedLocally := out.err == nil && err != nil
	if failedLocally {
		conn.Close()
	} else if err != nil {
		defer time.AfterFunc(t.closeTimeout(), func() { conn.Close() }).Stop()
	}
	reader.Wait()
	_, rejected := errors.AsType[*RemoteError](responseErr)
	if err == nil || rejected {
		err = responseErr
	}
	if err == nil {
		return nil
	}
	err = contextError(ctx, err)
	if rejected || failedLocally {
		delay = backoff.Next(delay, firstRetry, maxStreamDelay)
		p.streamDelay.Store(int64(delay))
		sleep(ctx, delay)
	}
	return err
}

// dialStream opens a connection for a stream to a peer, at the first of its addresses that works.
func (t *Transport) dialStream(ctx context.Context, p *peer) (conn net.Conn, err error) {
	h := t.hello(p.id)
	h.purpose = purposeStream
	err = errNoAddress
	for _, addr := range *p.addrs.Load() {
		dctx, cancel := context.WithTimeout(ctx, t.cfg.HandshakeTimeout)
		conn, _, err = t.dial(dctx, addr, h)
		cancel()
		if err == nil || ctx.Err() != nil {
			break
		}
	}
	return conn, err
}

type streamWriter struct {
	conn net.Conn
	err  error // of conn; no writes after it
}

func (w *streamWriter) stream(header []byte, write func(io.Writer) error) error {
	if err := w.frame(kindHeader, header); err != nil {
		return err
	}
	buf := bufio.NewWriterSize(w, streamFrame)
	if err := write(buf); err != nil {
		return err
	}
	if err := buf.Flush(); err != nil {
		return err
	}
	return w.frame(kindEnd, nil)
}

// Write sends b in frames of at most streamFrame bytes.
func (w *streamWriter) Write(b []byte) (n int, err error) {
	for len(b) > n {
		piece := b[n:min(len(b), n+streamFrame)]
		if err := w.frame(kindData, piece); err != nil {
			return n, err
		}
		n += len(piece)
	}
	return n, nil
}

func (w *streamWriter) frame(k kind, payload []byte) error {
	if w.err == nil {
		w.err = writeFrame(w.conn, k, payload)
	}
	return w.err
}

// writeFrame writes a frame with one system call.
func writeFrame(conn net.Conn, k kind, payload []byte) error {
	h := header(k, payload)
	if len(payload) <= maxCopied {
		_, err := conn.Write(append(h[:], payload...))
		return err
	}
	bufs := net.Buffers{h[:], payload}
	if p, ok := conn.(*timeoutConn); ok { // writeBuffers needs the connection itself
		if err := p.extendWriteDeadline(); err != nil {
			return err
		}
		conn = p.Conn
	}
	return writeBuffers(conn, &bufs)
}

// readResponse reads the response of the other side's handler. It skips pings, which only
// show that the handler is still running.
func readResponse(conn net.Conn, limit int) ([]byte, error) {
	r := frameReader{r: conn, max: limit}
	for {
		k, b, err := r.next()
		switch {
		case err == io.EOF:
			return nil, io.ErrUnexpectedEOF
		case err != nil:
			return nil, err
		case k == kindOK:
			return b, nil
		case k == kindFailed:
			return nil, &RemoteError{Text: string(b)}
		case k != kindPing:
			return nil, errUnexpected
		}
	}
}

// writeResponse answers a request from another process. It sends the response or, if err is not
// nil, the text of err.
func writeResponse(conn net.Conn, response []byte, err error) error {
	if err != nil {
		text := err.Error()
		return writeFrame(conn, kindFailed, []byte(text[:min(len(text), maxErrorText)]))
	}
	return writeFrame(conn, kindOK, response)
}

func (t *Transport) serveStream(conn net.Conn, from uint64) error {
	in := &streamReader{frames: frameReader{r: newTimeoutConn(conn, t.cfg.StreamTimeout), max: t.cfg.MaxCall}}
	k, header, err := in.frames.next()
	if err != nil || k != kindHeader {
		return errors.Join(err, errUnexpected)
	}
	header = bytes.Clone(header) // the handler owns the header, but the slab is reused
	in.frames.max = maxStreamFrame
	in.frames.reuse = true
	out := newTimeoutConn(conn, t.cfg.StreamTimeout)
	stop := sendKeepAlives(out, t.cfg.StreamTimeout/4)
	err = t.cfg.Handler.ReceiveStream(from, header, in)
	stop()
	if err == nil && in.err != io.EOF {
		err = errUnread
	}
	if err := writeResponse(out, nil, err); err != nil {
		return err
	}
	return t.waitForClose(conn)
}

// sendKeepAlives sends pings at the given interval until stop is called.
func sendKeepAlives(conn net.Conn, every time.Duration) (stop func()) {
	done := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		tick := time.NewTicker(max(every, time.Millisecond))
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				if writeFrame(conn, kindPing, nil) != nil {
					return
				}
			case <-done:
				return
			}
		}
	})
	return func() {
		close(done)
		wg.Wait()
	}
}

// waitForClose waits until the other side has received the response and closed the
// connection. If this side closed first with unread data, TCP would reset the connection,
// and the response could be lost.
func (t *Transport) waitForClose(conn net.Conn) error {
	if err := conn.SetReadDeadline(time.Now().Add(t.closeTimeout())); err != nil {
		return err
	}
	_, err := io.Copy(io.Discard, conn)
	return err
}

type streamReader struct {
	frames frameReader
	unread []byte
	err    error // io.EOF after the end of the stream
}

func (r *streamReader) Read(b []byte) (int, error) {
	for len(r.unread) == 0 && len(b) > 0 {
		if r.err != nil {
			return 0, r.err
		}
		k, piece, err := r.frames.next()
		switch {
		case err == io.EOF:
			r.err = io.ErrUnexpectedEOF
		case err != nil:
			r.err = err
		case k == kindEnd:
			r.err = io.EOF
		case k == kindData:
			r.unread = piece
		default:
			r.err = errUnexpected
		}
	}
	n := copy(b, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}
