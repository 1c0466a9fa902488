package limits

import (
	"cmp"
	"context"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/diagnosis"
	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/sys/workqueue"
)

// Conn is a client connection. If it also implements [syscall.Conn], Limits uses the number of its
// file descriptor to detect that the process is running out of file descriptors.
type Conn interface {
	// Close must interrupt blocked reads and writes. It can be called several times, from any
	// goroutine.
	Close() error
	RemoteAddr() net.Addr
}

// Account records the resources of one client connection. Its methods are safe for concurrent use.
type Account struct {
	// Set by Admit, then read only.
	conn    Conn
	limits  *Limits
	table   *connTable
	id      uint64 // in table
	address uint64 // key of the client's address
	opened  time.Time
	forget  func() // ends the monitoring of pendingWrite

	// owner is the caller that sent the latest call or request on this connection, or nil.
	owner   atomic.Pointer[caller]
	usage   connUsage
	aborted atomic.Bool // closed because of a limit
	// largeBytes is the number of bytes that the client has sent for admitted large requests.
	largeBytes atomic.Int64
	// headerBytes is the size of the header of the current HTTP/1 request.
	headerBytes atomic.Int64
	// written is the number of bytes in completed writes to the client.
	written atomic.Int64
	// hasUnsent is nil, or reports whether gRPC holds responses that flow control delays.
	hasUnsent atomic.Pointer[func() bool]
	// keyCalls contains the running and the waiting key calls, and keyCallCount counts both.
	keyCalls     *workqueue.Queue
	keyCallCount atomic.Int64
	// refusedBytes is the size of the incomplete requests that were refused, and not dropped yet.
	refusedBytes atomic.Int64
	// lasting counts the streams, except those for renewals, and the calls that wait for others.
	lasting atomic.Int64
	// delayed counts the streams, watches and logins that wait for memory or for a rate limit.
	delayed atomic.Int64
	// afterResponse contains functions to call after the JSON gateway has sent a response. They
	// release the memory of this response.
	afterResponse deferredCalls
	// pendingWrite tracks the current write to the client. If this write blocks for too long, the
	// server closes the connection.
	pendingWrite pendingWrite
	// afterAbort is nil, or ends the requests of the connection.
	afterAbort atomic.Pointer[func()]
}

// Admit checks the connection limits for a new connection. It closes c and returns nil if a limit
// is reached. Otherwise the caller must call [Account.Release] when the connection ends.
func (l *Limits) Admit(c Conn) *Account {
	key := l.requestRate.addressKey(addressOfPeer(c.RemoteAddr()))
	if cause, limit := l.acquireConnection(c, key); cause != "" {
		l.connections.Add(-1)
		_ = c.Close()
		l.connectionRejected(c, cause, limit)
		return nil
	}
	a := &Account{conn: c, limits: l, opened: time.Now(), address: key}
	a.pendingWrite.abort = a.abort
	a.forget = l.slowReaders.add(&a.pendingWrite)
	l.open.add(a)
	return a
}

func (c *Account) abort() {
	_ = c.conn.Close() // a blocked write returns an error
	if f := c.afterAbort.Load(); f != nil {
		(*f)()
	}
}

// AfterAbort sets a function to call after a limit has closed the connection. It must not block.
func (c *Account) AfterAbort(f func()) { c.afterAbort.Store(&f) }

// The causes for which the server rejects or closes connections.
const (
	causeConnections = "too many connections"
	causeAddress     = "too many connections of this address"
	causeDescriptors = logged.TooFewDescriptors
	causeMemory      = "clients use too much memory"
)

// limitOfCause names what an operator can raise.
var limitOfCause = map[string]string{
	causeConnections: "--max-connections",
	causeAddress:     "--max-connections-per-address",
	causeDescriptors: "LimitNOFILE",
	causeMemory:      "--memory-limit",
}

// acquireConnection checks the new connection c against the server's limits. If c must be refused,
// it returns the name and the value of the exceeded limit. It increments l.connections in either
// case.
func (l *Limits) acquireConnection(c Conn, address uint64) (cause string, limit int64) {
	n, most := l.connections.Add(1), int64(l.opts.Connections)
	if !l.addresses.acquire(address, 0) {
		// This client address has too many connections, so close some and try again.
		closed := l.open.shedAtAddress(address, max(l.cfg.Connections/2, closeBatch))
		// Try again, with the address's limit raised by the number of connections just closed. They
		// still count towards the limit until their goroutines end.
		if !l.addresses.acquire(address, closed) {
			return causeAddress, int64(l.cfg.Connections)
		}
	}
	switch {
	case most != 0 && n-l.open.closing.Load() > most && l.open.shedBusiest(causeConnections, int(most/2)) == 0:
		cause, limit = causeConnections, most
	case l.open.makeRoom(c):
		return "", 0
	case l.open.needsDescriptor(c):
		cause, limit = causeDescriptors, int64(l.open.descriptors)
	default:
		cause, limit = causeMemory, l.open.budget.Load()
	}
	l.addresses.release(address)
	return cause, limit
}

// WaitForClosing blocks while too many connections are still shutting down. These are connections
// that the server has closed because of a limit, but whose memory has not been released yet.
func (l *Limits) WaitForClosing(ctx context.Context) { l.open.waitForClosing(ctx) }

// Release releases all resources of the connection. It must be called only once.
func (c *Account) Release() {
	l := c.limits
	c.forget()
	l.open.remove(c)
	l.Results.releaseConn(c)
	c.afterResponse.run(true)
	l.addresses.release(c.address)
	l.connections.Add(-1)
}

// ID returns the ID of the connection.
func (c *Account) ID() gate.ConnID { return gate.ConnID(c.id) }

// maxWrite is the number of bytes of a response that a client must read within the timeout
// Config.SlowReader. It thus sets a minimum reading speed.
const maxWrite = 256 << 10

// Write sends p to the client, and closes the connection if the client does not read the data in
// time. w must be a writer for the connection of c.
func (c *Account) Write(w io.Writer, p []byte) (n int, err error) {
	for part := p; err == nil && (len(part) > 0 || n == 0); part = p[n:] {
		var wrote int
		c.limits.slowReaders.begin(&c.pendingWrite)
		wrote, err = w.Write(part[:min(len(part), maxWrite)])
		c.pendingWrite.end()
		c.written.Add(int64(wrote))
		n += wrote
		if len(p) == 0 {
			break
		}
	}
	return n, err
}

// traffic returns a counter that grows while data flows. It prefers the operating system's counter,
// because one write can block for many seconds although the client reads.
func (c *Account) traffic() int64 { return cmp.Or(socketTraffic(c.conn), c.written.Load()) }

// TrackUnsent sets the function that reports whether responses wait in the queues of gRPC.
func (c *Account) TrackUnsent(hasUnsent func() bool) { c.hasUnsent.Store(&hasUnsent) }

// isSending reports whether the server waits until the client reads.
func (c *Account) isSending() bool {
	if c.pendingWrite.since.Load() != 0 {
		return true
	}
	hasUnsent := c.hasUnsent.Load()
	return hasUnsent != nil && (*hasUnsent)()
}

// ProtocolAdvice is the remedy for a request over the wrong version of HTTP.
const ProtocolAdvice = "give the proxy two backends: one with only HTTP/2 (ALPN h2) for gRPC, and one with HTTP/1.1 for the rest"

// Refused records for 'concord doctor' why the server does not serve this connection.
func (c *Account) Refused(cause, next string) {
	c.limits.RefusedConnection(c.conn.RemoteAddr(), cause, next)
}

// RefusedRequest counts a request of this connection that has reached no handler.
func (c *Account) RefusedRequest(r *diagnosis.Refusal) { c.limits.Refused(c.conn.RemoteAddr(), r) }

// SetCalls sets the number of gRPC calls in progress.
func (c *Account) SetCalls(n int) { c.usage.setCalls(n) }

// AddQueued counts queued messages towards the connection's memory usage. Pass their size when they
// enter a queue, and the negative size when they leave it.
func (c *Account) AddQueued(bytes int64) { c.usage.add(bytes) }

// HasRefusedRequests reports whether incomplete requests that were refused still use memory.
func (c *Account) HasRefusedRequests() bool { return c.refusedBytes.Load() > 0 }

// ReceivedLarge adds the given number to the count of bytes that this client has sent in large
// requests with a reservation.
func (c *Account) ReceivedLarge(bytes int64) { c.largeBytes.Add(bytes) }

// ReceivedHTTP records that the client has sent bytes on an HTTP/1 connection.
func (c *Account) ReceivedHTTP(bytes int64) {
	if c.usage.calls.Load() == 0 {
		c.countHeader(bytes)
	}
}

// RequestStarted records that the header of an HTTP/1 request is complete.
func (c *Account) RequestStarted() { c.usage.setCalls(1) }

// RequestEnded releases the memory of an HTTP/1 request after its response was sent.
func (c *Account) RequestEnded() {
	c.countHeader(-c.headerBytes.Load())
	c.usage.setCalls(0)
	c.limits.Results.releaseConn(c)
	c.afterResponse.run(false)
}

// These constants estimate the memory that an HTTP/1 header uses during its request. The first 4
// KiB are included in the fixed cost of a connection (connMemory). Each further byte counts twice,
// because the server keeps both the raw and the parsed header.
const smallHeader, headerCopies = 4 << 10, 2

func (c *Account) countHeader(bytes int64) {
	size := c.headerBytes.Add(bytes)
	if change := max(size, smallHeader) - max(size-bytes, smallHeader); change != 0 {
		c.usage.add(headerCopies * change)
	}
}
