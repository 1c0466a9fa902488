package client_test

import (
	"bytes"
	"context"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/keys/retry"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/virtual"
)

// handshakeCost is the work of a new connection in requests, as measured on a member with TLS.
const handshakeCost = 3

// busyMember is a real server behind a model of its CPU: one queue for all connections. Work stays
// in the queue when its client has left.
type busyMember struct {
	t        *testing.T
	node     *concord.Node
	cost     time.Duration // of one request
	listener net.Listener

	server     *server.Server
	stopServer func()

	mu        sync.Mutex
	backend   string // empty while the member is down
	conns     map[net.Conn]bool
	busyUntil time.Time
	delay     time.Duration
	isSilent  bool
	failAfter time.Duration // see failHandshakesAfter
	work      int           // in requests
}

func startBusyMember(t *testing.T, node *concord.Node, cost time.Duration) *busyMember {
	m := &busyMember{t: t, node: node, cost: cost, listener: virtual.Listen(t), conns: map[net.Conn]bool{}}
	m.start()
	go func() {
		for {
			conn, err := m.listener.Accept()
			if err != nil {
				return
			}
			go m.serve(conn)
		}
	}()
	t.Cleanup(func() {
		_ = m.listener.Close()
		m.kill()
	})
	return m
}

func (m *busyMember) address() string { return m.listener.Addr().String() }

func (m *busyMember) change(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
}

func (m *busyMember) start() {
	m.server, m.stopServer = startServer(m.t, m.node, withPeer{Node: m.node}, server.Config{Drain: 5 * time.Second})
	m.change(func() { m.backend, m.busyUntil = m.server.Addrs()[0].String(), time.Time{} })
}

// withPeer reports a second member, because the only member of a cluster dismisses no client.
type withPeer struct{ *concord.Node }

func (c withPeer) Members(ctx context.Context) ([]kv.Member, error) {
	members, err := c.Node.Members(ctx)
	return append(members, kv.Member{Name: "peer"}), err
}

// stop has the steps of a planned stop of "concord serve".
func (m *busyMember) stop() {
	m.server.Dismiss(m.t.Context())
	m.stopServer()
	m.kill()
}

func (m *busyMember) kill() {
	m.change(func() {
		m.backend = ""
		for conn := range m.conns {
			_ = conn.Close()
		}
		clear(m.conns)
	})
	m.stopServer()
}

func (m *busyMember) pause(d time.Duration) { m.change(func() { m.busyUntil = time.Now().Add(d) }) }

// slowDown delays each handshake and request, without a queue.
func (m *busyMember) slowDown(d time.Duration) { m.change(func() { m.delay = d }) }

// failHandshakesAfter leaves new connections without a response, and closes them after d.
// With 0, the member serves them again.
func (m *busyMember) failHandshakesAfter(d time.Duration) { m.change(func() { m.failAfter = d }) }

// silence drops all data in both directions from now on, and keeps the connections open.
func (m *busyMember) silence() { m.change(func() { m.isSilent = true }) }

func (m *busyMember) totalWork() (work int) {
	m.change(func() { work = m.work })
	return work
}

// enqueue adds work to the queue, and returns when it will be done.
func (m *busyMember) enqueue(work int) (done time.Time) {
	m.change(func() {
		m.work += work
		if now := time.Now(); m.busyUntil.Before(now) {
			m.busyUntil = now
		}
		m.busyUntil = m.busyUntil.Add(time.Duration(work) * m.cost)
		done = m.busyUntil.Add(m.delay)
	})
	return done
}

func (m *busyMember) serve(conn net.Conn) {
	defer conn.Close()
	var backend string
	var failAfter time.Duration
	m.change(func() { backend, failAfter, m.conns[conn] = m.backend, m.failAfter, true })
	defer m.change(func() { delete(m.conns, conn) })
	if backend == "" || failAfter > 0 {
		retry.Sleep(m.t.Context(), failAfter)
		return
	}
	upstream, err := virtual.Dial(m.t.Context(), backend)
	if err != nil {
		return
	}
	defer upstream.Close()
	type chunk struct {
		data []byte
		due  time.Time
	}
	queued := make(chan chunk, 256)
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() {
		defer conn.Close()
		m.read(upstream, func(data []byte) { _, _ = conn.Write(data) })
	})
	running.Go(func() {
		defer upstream.Close()
		for c := range queued {
			select {
			case <-time.After(time.Until(c.due)):
			case <-m.t.Context().Done():
			}
			_, _ = upstream.Write(c.data)
		}
	})
	defer close(queued)
	queued <- chunk{due: m.enqueue(handshakeCost)}
	var requests requestCounter
	m.read(conn, func(data []byte) { queued <- chunk{data: bytes.Clone(data), due: m.enqueue(requests.count(data))} })
}

func (m *busyMember) read(conn net.Conn, deliver func([]byte)) {
	buffer := make([]byte, 4096)
	for {
		n, err := conn.Read(buffer)
		if err != nil {
			return
		}
		var isSilent bool
		m.change(func() { isSilent = m.isSilent })
		if !isSilent {
			deliver(buffer[:n])
		}
	}
}

// requestCounter counts the requests of HTTP/1.1, or the messages of gRPC, on one connection.
type requestCounter struct {
	isHTTP2 bool
	unread  []byte
}

func (c *requestCounter) count(data []byte) (requests int) {
	const preface, headerBytes, dataFrame = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 9, 0
	data, hasPreface := bytes.CutPrefix(data, []byte(preface))
	c.isHTTP2 = c.isHTTP2 || hasPreface
	if !c.isHTTP2 {
		return bytes.Count(data, []byte(" HTTP/1.1\r\n"))
	}
	c.unread = append(c.unread, data...)
	for len(c.unread) >= headerBytes {
		size := int(c.unread[0])<<16 | int(c.unread[1])<<8 | int(c.unread[2])
		if len(c.unread) < headerBytes+size {
			break
		}
		if c.unread[3] == dataFrame && size > 0 {
			requests++
		}
		c.unread = c.unread[headerBytes+size:]
	}
	return requests
}
