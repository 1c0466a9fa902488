package dnsapi

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"
)

const (
	// maxConnections is the maximum number of open TCP connections. It prevents DNS clients from
	// using all file descriptors of the member.
	maxConnections = 128
	// idleTimeout limits the time to receive one query and to send its response (RFC 7766, 6.2.3).
	idleTimeout = 10 * time.Second
	// queryGrace is how long a connection may wait for its first query before it counts as idle.
	queryGrace = time.Second
	// nextQueryGrace is the same after a response. It is not 0, because a resolver can send its
	// queries for A and AAAA records together.
	nextQueryGrace = 50 * time.Millisecond
	// maxAcceptDelay is how long a new connection waits if none ends or becomes idle. It then
	// replaces a busy one, so that clients that never pause cannot block all others.
	maxAcceptDelay = 2 * time.Second
)

// connections contains the open TCP connections.
type connections struct {
	changed chan struct{} // receives a signal when idleFrom has changed

	mu sync.Mutex
	// idleFrom contains the time from which each open connection counts as idle.
	idleFrom map[net.Conn]time.Time
}

func newConnections() *connections {
	return &connections{changed: make(chan struct{}, 1), idleFrom: map[net.Conn]time.Time{}}
}

// add adds a connection. At the limit, it waits until a connection ends or is idle, while further
// clients wait in the queue of the operating system.
func (c *connections) add(ctx context.Context, conn net.Conn) {
	latest := time.Now().Add(maxAcceptDelay)
	for {
		wait := c.tryAdd(conn, latest)
		if wait == 0 {
			return
		}
		select {
		case <-c.changed:
		case <-time.After(wait):
		case <-ctx.Done():
			latest = time.Now()
		}
	}
}

// tryAdd adds conn and returns 0, or returns the time until it can replace another connection.
func (c *connections) tryAdd(conn net.Conn, latest time.Time) (wait time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.idleFrom) == maxConnections {
		var idlest net.Conn
		for other, from := range c.idleFrom {
			if idlest == nil || from.Before(c.idleFrom[idlest]) {
				idlest = other
			}
		}
		if wait := min(time.Until(c.idleFrom[idlest]), time.Until(latest)); wait > 0 {
			return wait
		}
		_ = idlest.Close()
		delete(c.idleFrom, idlest)
	}
	c.idleFrom[conn] = time.Now().Add(idleTimeout) // until its goroutine runs
	return 0
}

// markBusy records that conn is not idle for the duration d.
func (c *connections) markBusy(conn net.Conn, d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, isOpen := c.idleFrom[conn]; isOpen {
		c.idleFrom[conn] = time.Now().Add(d)
		c.signal()
	}
}

func (c *connections) close(conn net.Conn) {
	_ = conn.Close() // the method add may already have closed the connection
	c.mu.Lock()
	delete(c.idleFrom, conn)
	c.mu.Unlock()
	c.signal()
}

func (c *connections) signal() {
	select {
	case c.changed <- struct{}{}:
	default: // a signal is pending
	}
}

func (c *connections) closeAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for conn := range c.idleFrom {
		_ = conn.Close()
	}
}

func (s *Server) serveTCP(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	defer s.conns.closeAll()
	for ctx.Err() == nil {
		conn, err := s.tcp.AcceptTCP()
		if err != nil {
			s.pauseAfter(ctx, err)
			continue
		}
		client, ok := conn.RemoteAddr().(*net.TCPAddr)
		if !ok || !s.allows(client.AddrPort().Addr()) {
			_ = conn.Close()
			continue
		}
		s.conns.add(ctx, conn)
		wg.Go(func() { s.serveConnection(ctx, conn, client.AddrPort().Addr()) })
	}
}

// serveConnection responds to the queries of one connection, and closes the connection. A delayed
// response does not block the next query, because HAProxy sends the queries for all its services
// over one connection. Each message starts with its length, in two bytes.
func (s *Server) serveConnection(ctx context.Context, conn net.Conn, client netip.Addr) {
	defer s.conns.close(conn)
	var delayed sync.WaitGroup
	defer delayed.Wait()
	var responding sync.Mutex // a client that does not read occupies the memory of only one response
	respond := func(packet []byte) {
		responding.Lock()
		defer responding.Unlock()
		defer s.conns.markBusy(conn, nextQueryGrace)
		response := s.respond(client, packet, nil, overTCP)
		if response == nil {
			_ = conn.Close() // ends the next read
			return
		}
		length := binary.BigEndian.AppendUint16(nil, uint16(len(response)))
		if _, err := (&net.Buffers{length, response}).WriteTo(conn); err != nil {
			_ = conn.Close()
		}
	}
	length := make([]byte, 2)
	s.conns.markBusy(conn, queryGrace)
	for conn.SetDeadline(time.Now().Add(idleTimeout)) == nil {
		if _, err := io.ReadFull(conn, length); err != nil {
			return
		}
		packet := make([]byte, binary.BigEndian.Uint16(length))
		if _, err := io.ReadFull(conn, packet); err != nil {
			return
		}
		s.conns.markBusy(conn, idleTimeout)
		if s.mustDelay(packet, overTCP) {
			s.delay(ctx, &delayed, packet, respond)
		} else {
			respond(packet)
		}
	}
}
