package dnsapi

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	// maxConnections is the maximum number of open TCP connections. It prevents DNS clients from
	// using all file descriptors of the member.
	maxConnections = 128
	// idleTimeout limits the time to receive one query and to send its response (RFC 7766, 6.2.3).
	idleTimeout = 10 * time.Second
)

// connections contains the open TCP connections.
type connections struct {
	mu sync.Mutex
	// open lists the connections, ordered by the time of their last query, oldest first.
	open []net.Conn
}

// add adds a connection. At the limit, add closes the connection that was idle for the longest
// time, so that idle clients cannot block other clients.
func (c *connections) add(conn net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.open) == maxConnections {
		_ = c.open[0].Close()
		c.open = slices.Delete(c.open, 0, 1)
	}
	c.open = append(c.open, conn)
}

func (c *connections) markUsed(conn net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if i := slices.Index(c.open, conn); i >= 0 {
		c.open = append(slices.Delete(c.open, i, i+1), conn)
	}
}

func (c *connections) close(conn net.Conn) {
	c.mu.Lock()
	c.open = slices.DeleteFunc(c.open, func(other net.Conn) bool { return other == conn })
	c.mu.Unlock()
	_ = conn.Close() // the method add may already have closed the connection
}

func (c *connections) closeAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, conn := range c.open {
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
		s.conns.add(conn)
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
	for conn.SetDeadline(time.Now().Add(idleTimeout)) == nil {
		if _, err := io.ReadFull(conn, length); err != nil {
			return
		}
		packet := make([]byte, binary.BigEndian.Uint16(length))
		if _, err := io.ReadFull(conn, packet); err != nil {
			return
		}
		s.conns.markUsed(conn)
		if s.mustDelay(packet, overTCP) {
			s.delay(ctx, &delayed, packet, respond)
		} else {
			respond(packet)
		}
	}
}
