package discovery

import (
	"context"
	"errors"
	"log"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// Limits of gossip connections. They are necessary because memberlist reads data before it
// authenticates the sender, and sets no limits itself.
const (
	maxInboundConns = 32
	// maxConnBytes is the maximum number of bytes that are read from one connection. It is enough
	// for a full state exchange, which contains up to maxProcesses announcements and memberlist's
	// own data about each process.
	maxConnBytes = 1 << 20
)

// boundedTransport adds limits to the transport of memberlist, and closes its connections
// on shutdown.
type boundedTransport struct {
	*memberlist.NetTransport
	streams chan net.Conn
	ctx     context.Context // of outbound connections
	stop    context.CancelFunc
	wg      sync.WaitGroup

	mu      sync.Mutex
	closed  bool
	conns   map[*boundedConn]bool // the value is true for inbound connections
	inbound int
}

func newBoundedTransport(host string, port int, logger *log.Logger) (*boundedTransport, error) {
	tries := 1
	if port == 0 {
		tries = 10 // a free TCP port may be in use for UDP
	}
	var inner *memberlist.NetTransport
	var err error
	for range tries {
		inner, err = memberlist.NewNetTransport(&memberlist.NetTransportConfig{BindAddrs: []string{host}, BindPort: port, Logger: logger})
		if err == nil {
			break
		}
	}
	if err != nil {
		return nil, err
	}
	t := &boundedTransport{NetTransport: inner, streams: make(chan net.Conn), conns: map[*boundedConn]bool{}}
	t.ctx, t.stop = context.WithCancel(context.Background())
	t.wg.Go(t.accept)
	return t, nil
}

func (t *boundedTransport) accept() {
	for {
		select {
		case <-t.ctx.Done():
			return
		case raw := <-t.NetTransport.StreamCh():
			if s := t.track(raw, true); s != nil {
				select {
				case t.streams <- s:
				case <-t.ctx.Done():
					_ = s.Close() // shutting down: no reader
				}
			}
		}
	}
}

// track registers the connection raw so that the shutdown closes it. After the shutdown, or above
// the limit of inbound connections, track closes the connection and returns nil.
func (t *boundedTransport) track(raw net.Conn, inbound bool) *boundedConn {
	t.mu.Lock()
	defer t.mu.Unlock()
	overLimit := inbound && t.inbound >= maxInboundConns
	if t.closed || overLimit {
		_ = raw.Close() // unused
		return nil
	}
	s := &boundedConn{Conn: raw, transport: t, left: maxConnBytes}
	t.conns[s] = inbound
	if inbound {
		t.inbound++
	}
	return s
}

func (t *boundedTransport) StreamCh() <-chan net.Conn { return t.streams }

func (t *boundedTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	dialer := net.Dialer{Timeout: timeout}
	raw, err := dialer.DialContext(t.ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	if s := t.track(raw, false); s != nil {
		return s, nil
	}
	return nil, net.ErrClosed
}

func (t *boundedTransport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return t.DialTimeout(a.Addr, timeout)
}

// interrupt closes all connections and prevents new ones. UDP packets are still sent.
func (t *boundedTransport) interrupt() {
	t.stop()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	for s := range t.conns {
		_ = s.Conn.Close() // ends blocked reads and writes
	}
}

func (t *boundedTransport) Shutdown() error {
	t.interrupt()
	t.wg.Wait()
	// memberlist has goroutines that accept connections and send them to a channel. These
	// goroutines can end only if their channels are read, so read the channels during the shutdown.
	done := make(chan struct{})
	t.wg.Go(func() {
		for {
			select {
			case <-done:
				return
			case <-t.NetTransport.PacketCh():
			case raw := <-t.NetTransport.StreamCh():
				_ = raw.Close() // unused
			}
		}
	})
	err := t.NetTransport.Shutdown()
	close(done)
	t.wg.Wait()
	return err
}

// boundedConn is a connection from which at most maxConnBytes can be read.
type boundedConn struct {
	net.Conn
	transport *boundedTransport
	left      int // owned by the reader
	once      sync.Once
}

var errConnLimit = errors.New("gossip connection exceeds the limit of 1 MiB")

func (s *boundedConn) Read(b []byte) (int, error) {
	if s.left == 0 {
		return 0, errConnLimit
	}
	n, err := s.Conn.Read(b[:min(len(b), s.left)])
	s.left -= n
	return n, err
}

func (s *boundedConn) Close() error {
	s.once.Do(func() {
		s.transport.mu.Lock()
		defer s.transport.mu.Unlock()
		if s.transport.conns[s] {
			s.transport.inbound--
		}
		delete(s.transport.conns, s)
	})
	return s.Conn.Close()
}
