package httpapi

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

// KeepAlive is the default maximum time without data. A stream then sends a keep-alive, so that
// proxies do not close the connection. nginx closes a connection after 60 s without data.
const KeepAlive = 15 * time.Second

// minHeartbeat is the shortest keep-alive interval that a client can request with the query
// parameter "heartbeat".
const minHeartbeat = 100 * time.Millisecond

const eventType = "text/event-stream"

// Streams contains the open event streams of a server. Its methods are safe for concurrent use.
type Streams struct {
	// Interval is the maximum time without data after which a stream sends a keep-alive; default
	// [KeepAlive].
	Interval time.Duration
	// Admit is called before a stream starts. It returns an error if the client has reached a
	// limit. The stream calls release when it has ended. Default: no limit.
	Admit func(r *Request) (release func(), err error)
	// AddMemory charges the extra memory of a stream ([Hooks.Memory]) to its client, until remove
	// is called. It returns an error if a memory limit would be exceeded. Default: no limit.
	AddMemory func(ctx context.Context, bytes int64) (remove func(), err error)
	// FailedFunc returns the function that receives the error of a started stream. It may be nil.
	FailedFunc func(r *Request) func(error)
	// OnDismiss registers the function that ends a started stream before the member stops. It may
	// be nil.
	OnDismiss func(conn net.Conn, end func()) (done func())

	mu     sync.Mutex
	open   map[*Stream]struct{}
	closed bool
	ended  sync.WaitGroup
}

// Close ends all streams, and waits until their connections are closed.
func (s *Streams) Close() {
	s.mu.Lock()
	s.closed = true
	open := slices.Collect(maps.Keys(s.open))
	s.mu.Unlock()
	for _, stream := range open {
		stream.Close()
	}
	s.ended.Wait()
}

func (s *Streams) add(stream *Stream) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return kv.ErrClosed
	}
	if s.open == nil {
		s.open = map[*Stream]struct{}{}
	}
	s.open[stream] = struct{}{}
	s.ended.Add(1)
	return nil
}

func (s *Streams) remove(stream *Stream) {
	s.mu.Lock()
	delete(s.open, stream)
	s.mu.Unlock()
	s.ended.Done()
}

// Stream is an HTTP response that consists of server-sent events (HTML standard, section 9.2). Its
// methods are safe for concurrent use.
//
// A stream takes over its connection from net/http, and the HTTP handler returns as soon as the
// stream has started. An idle stream therefore uses only a few KiB of memory.
type Stream struct {
	streams   *Streams
	ctx       context.Context
	cancel    context.CancelFunc
	release   func()
	failed    func(error) // can be nil
	hooks     Hooks
	heartbeat time.Duration // the longest time without data
	head      bool          // the response to HEAD ends after its header

	writing sync.Mutex // held during each write

	mu    sync.Mutex  // guards the fields below
	conn  net.Conn    // nil until the stream has started
	idle  *time.Timer // nil until the first write
	ended bool
}

// Hooks contains the callbacks of an event stream, and the amount of additional memory that the
// stream needs.
type Hooks struct {
	// KeepAlive is called when the stream has been idle for the keep-alive interval. The function
	// must cause the stream to send data soon. If KeepAlive is nil, the stream sends a comment
	// line, which browsers ignore.
	KeepAlive func()
	// End is called once when the stream has ended. It may be nil.
	End func()
	// Memory is how many more bytes of memory this event stream needs than an ordinary watch.
	Memory int64
}

// Event is one server-sent event.
type Event struct {
	// ID is the event ID, which a browser sends in the header Last-Event-ID when it reconnects. If
	// ID is empty, the browser keeps the ID of an earlier event.
	ID string
	// Type is the event type that the browser reports; default "message".
	Type string
	// Data is the content of the server-sent event, usually JSON. If Data is empty, the browser
	// reports no event, and only remembers the event ID.
	Data []byte
}

// Stream responds to r with an event stream. The stream stays open after the HTTP handler has
// returned, until the client disconnects or the returned Stream is closed.
func (r *Request) Stream(w http.ResponseWriter, h Hooks) (*Stream, error) {
	s, err := r.NewStream(h)
	if err != nil {
		return nil, err
	}
	return s, s.Start(w)
}

// NewStream returns a stream that has not started, so that the handler can still return an error.
// The caller must call Start or Close.
func (r *Request) NewStream(h Hooks) (*Stream, error) {
	s := &Stream{streams: r.streams, release: func() {}, hooks: h, head: r.Method == http.MethodHead}
	requested := r.Params.Duration("heartbeat")
	if r.Params.Has("heartbeat") && (requested < minHeartbeat || requested > KeepAlive) {
		return nil, Invalid("invalid value of the parameter heartbeat", "write a time from 100ms to 15s, as in heartbeat=1s")
	}
	s.heartbeat = cmp.Or(requested, r.streams.Interval, KeepAlive)
	if r.streams.FailedFunc != nil {
		s.failed = r.streams.FailedFunc(r)
	}
	if r.streams.Admit != nil {
		var err error
		if s.release, err = r.streams.Admit(r); err != nil {
			return nil, err
		}
	}
	if h.Memory > 0 {
		remove, err := r.AddMemory(h.Memory)
		if err != nil {
			s.release()
			return nil, err
		}
		release := s.release
		s.release = func() { remove(); release() }
	}
	// Do not derive the context of the stream from the request context. The request context ends
	// when the handler returns, and a derived context would keep the request in memory.
	ctx := context.Background()
	if caller := kv.CallerOf(r.ctx); caller != nil {
		ctx = kv.WithCaller(ctx, *caller)
	}
	s.ctx, s.cancel = context.WithCancel(ctx)
	if err := r.streams.add(s); err != nil {
		s.cancel()
		s.release()
		return nil, err
	}
	return s, nil
}

// interval returns the time until the next keep-alive. The result is a random value from 50 to 100
// % of the configured interval. Otherwise, thousands of streams could send their keep-alives at the
// same time, which would need a lot of memory.
func (s *Stream) interval() time.Duration { return s.heartbeat/2 + rand.N(s.heartbeat/2+1) }

// Start takes over the connection from net/http, and sends the response header. If Start returns an
// error, the stream is closed.
func (s *Stream) Start(w http.ResponseWriter) error {
	if s.ctx.Err() != nil {
		return kv.ErrClosed
	}
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		s.Close()
		return kv.Errorf(kv.Unsupported, "this connection does not support event streams: %w", err)
	}
	_ = conn.SetDeadline(time.Time{}) // an error means that the connection is closed, and the next write fails
	h := w.Header()
	h.Set("Content-Type", eventType)
	h.Set("Cache-Control", "no-store")
	h.Set("X-Accel-Buffering", "no") // nginx then forwards each event immediately
	h.Set("Connection", "close")
	h.Set("Date", time.Now().UTC().Format(http.TimeFormat))
	var out bytes.Buffer
	out.WriteString("HTTP/1.1 200 OK\r\n")
	_ = h.Write(&out) // a bytes.Buffer returns no error
	out.WriteString("\r\n")
	if s.head {
		defer conn.Close() // ends waitForEnd
	} else {
		fmt.Fprintf(&out, "retry: %d\n\n", retryMillis)
	}
	s.writing.Lock() // Fail must not write before the header
	defer s.writing.Unlock()
	s.mu.Lock()
	s.conn = conn
	s.mu.Unlock()
	if s.ctx.Err() != nil { // Close has not closed conn if it was called before conn was set
		_ = conn.Close()
	}
	go s.waitForEnd(conn)
	_ = s.writeLocked(out.Bytes()) // waitForEnd ends the stream after an error
	return nil
}

func (s *Stream) waitForEnd(conn net.Conn) {
	if s.streams.OnDismiss != nil {
		// Closing a TLS connection can block, but its deadline ends the read at once.
		defer s.streams.OnDismiss(conn, func() { _ = conn.SetReadDeadline(time.Unix(1, 0)) })()
	}
	_, _ = conn.Read(make([]byte, 1)) // clients send nothing
	s.cancel()
	_ = conn.Close()
	s.end()
}

func (s *Stream) end() {
	s.mu.Lock()
	first := !s.ended
	s.ended = true
	if s.idle != nil {
		s.idle.Stop()
	}
	s.mu.Unlock()
	if !first {
		return
	}
	if s.hooks.End != nil {
		s.hooks.End()
	}
	s.release()
	s.streams.remove(s)
}

// retryMillis is how long a browser waits before it reopens a broken event stream.
const retryMillis = 1000

// WriteStreamError sends err as the response to a request for an event stream.
func WriteStreamError(w http.ResponseWriter, r *http.Request, err error) {
	// If a reconnecting client hits a limit, treat the error as temporary, because the client's
	// previous connection often still counts towards the limit.
	limited := kv.CodeOf(err) == kv.ResourceExhausted && r.Header.Get("Last-Event-ID") != ""
	temporary := kv.CodeOf(err) == kv.Unavailable || limited
	// If the client expects server-sent events, send a temporary error as an event, with the HTTP
	// status 200. Do this only for GET. For a write request, the client would mistake 200 for
	// success.
	isStream := r.Method == http.MethodGet && AcceptsEvents(r)
	if !temporary || !isStream {
		WriteError(w, err)
		return
	}
	// Send the temporary error as an event with HTTP status 200. After any other status, browsers
	// would not reconnect.
	e := failedEvent(err)
	w.Header().Set("Content-Type", eventType)
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Connection", "close")
	_, _ = fmt.Fprintf(w, "retry: %d\n%s", retryMillis, e.encode()) // the client may have closed the connection
}

// AcceptsEvents reports whether the client requests an event stream, as the EventSource of a
// browser does.
func AcceptsEvents(r *http.Request) bool { return Accepts(r.Header, eventType) }

func failedEvent(err error) Event {
	body, _ := wire.ErrorOf(wire.WithOutcome(wire.ForRead(err), wire.OutcomeNone))
	data, _ := wire.EncodeJSON(body) // possible for all errors
	return Event{Type: "failed", Data: data}
}

// Context ends when the client disconnects, or when the stream is closed.
func (s *Stream) Context() context.Context { return s.ctx }

// Close ends the stream. A browser then reconnects.
func (s *Stream) Close() {
	s.cancel()
	s.mu.Lock()
	conn := s.conn
	s.mu.Unlock()
	if conn == nil {
		s.end()
		return
	}
	_ = conn.Close() // this ends a blocked write, and waitForEnd
}

// Send sends an event. It blocks while the client does not read. After an error, the stream is
// closed.
func (s *Stream) Send(e Event) error { return s.write(e.encode()) }

// SendParts is like Send, but writes a large event in several parts. The callback produces the data
// by calling send(part) for each part except the last. The callback returns the last part, which
// must not be empty.
func (s *Stream) SendParts(id string, encode func(send Parts) (rest []byte)) (err error) {
	s.writing.Lock()
	defer s.writing.Unlock()
	out := append((&Event{ID: id}).appendHeader(nil), "data: "...)
	rest := encode(func(part []byte) {
		if err == nil {
			out = appendData(out, part)
			err = s.writeLocked(out)
			out = out[:0]
		}
	})
	if err != nil {
		return err
	}
	return s.writeLocked(appendLastData(slices.Grow(out, len(rest)+32), rest))
}

// SendData sends an event that has no ID. It sends the data in parts, because otherwise the server
// would hold a second copy of the data for as long as a slow client reads the event.
func (s *Stream) SendData(data []byte) error {
	return s.SendParts("", func(send Parts) []byte {
		for ; len(data) > 2*PartBytes; data = data[PartBytes:] {
			send(data[:PartBytes])
		}
		return data
	})
}

// Fail closes the stream. If the stream has started, Fail first sends an event of the type "failed"
// with an error.
func (s *Stream) Fail(err error) {
	if s.started() {
		if s.failed != nil && s.ctx.Err() == nil {
			s.failed(err)
		}
		defer time.AfterFunc(CallTimeout, s.Close).Stop() // for a client that does not read
		_ = s.Send(failedEvent(err))                      // the stream is closed anyway
	}
	s.Close()
}

func (s *Stream) started() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.conn != nil
}

func (s *Stream) write(b []byte) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	return s.writeLocked(b)
}

// writeLocked sends b. The caller holds s.writing.
func (s *Stream) writeLocked(b []byte) error {
	s.resetIdle()
	if err := s.ctx.Err(); err != nil {
		return err
	}
	if _, err := s.conn.Write(b); err != nil { // conn does not change any more
		s.Close()
		return err
	}
	return nil
}

// resetIdle restarts the timer for the next keep-alive.
func (s *Stream) resetIdle() {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.ended:
	case s.idle == nil:
		// Create the keep-alive timer only now that the HTTP header is being written, so that no
		// keep-alive can precede the header.
		s.idle = time.AfterFunc(s.interval(), s.onIdle)
	default:
		s.idle.Reset(s.interval())
	}
}

func (s *Stream) onIdle() {
	switch {
	case s.ctx.Err() != nil:
	case s.hooks.KeepAlive != nil:
		s.hooks.KeepAlive()
		// Restart the timer only after KeepAlive has returned. Otherwise, calls of KeepAlive would
		// pile up while it blocks.
		s.resetIdle()
	default:
		_ = s.write([]byte(":\n\n")) // a comment; write closes the stream after an error
	}
}

func (e *Event) encode() []byte {
	out := e.appendHeader(make([]byte, 0, len(e.Data)+len(e.ID)+len(e.Type)+32))
	if len(e.Data) == 0 {
		return append(out, '\n')
	}
	return appendLastData(append(out, "data: "...), e.Data)
}

func (e *Event) appendHeader(out []byte) []byte {
	if e.ID != "" {
		out = append(append(append(out, "id: "...), e.ID...), '\n')
	}
	if e.Type != "" {
		out = append(append(append(out, "event: "...), e.Type...), '\n')
	}
	return out
}

func appendData(out, data []byte) []byte {
	for line := range bytes.Lines(data) {
		out = append(out, line...)
		if line[len(line)-1] == '\n' {
			out = append(out, "data: "...)
		}
	}
	return out
}

func appendLastData(out, data []byte) []byte {
	return append(appendData(out, bytes.TrimSuffix(data, []byte("\n"))), '\n', '\n')
}
