package transport

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/concord-kv/concord/test/harness/poll"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const cluster = 0xc1

// testHandler is a Handler with optional callbacks. It records PeerUp and PeerDown in
// order.
type testHandler struct {
	receive func(from uint64, ch Channel, payload []byte)
	stream  func(from uint64, header []byte, r io.Reader) error
	call    func(from string, payload []byte) ([]byte, error)
	events  chan event
}

type event struct {
	up bool
	id uint64
	at time.Time
}

func newRecorder() *testHandler { return &testHandler{events: make(chan event, 1000)} }

func (r *testHandler) Receive(from uint64, ch Channel, payload []byte) {
	if r.receive != nil {
		r.receive(from, ch, payload)
	}
}

func (r *testHandler) ReceiveStream(from uint64, header []byte, in io.Reader) error {
	if r.stream == nil {
		return errors.New("unexpected stream")
	}
	return r.stream(from, header, in)
}

func (r *testHandler) ReceiveCall(from string, payload []byte) ([]byte, error) {
	if r.call == nil {
		return nil, errors.New("unexpected call")
	}
	return r.call(from, payload)
}

func (r *testHandler) PeerUp(id uint64)   { r.events <- event{up: true, id: id, at: time.Now()} }
func (r *testHandler) PeerDown(id uint64) { r.events <- event{id: id, at: time.Now()} }

// waitEvent waits for the next event and compares it.
func (r *testHandler) waitEvent(t testing.TB, up bool, id uint64) event {
	t.Helper()
	select {
	case e := <-r.events:
		if e.up != up || e.id != id {
			t.Fatalf("got event up=%v peer=%d, want up=%v peer=%d", e.up, e.id, up, id)
		}
		return e
	case <-time.After(time.Minute):
		t.Fatalf("timeout, want event up=%v peer=%d", up, id)
	}
	return event{}
}

// noEvent fails if there is an event.
func (r *testHandler) noEvent(t testing.TB) {
	t.Helper()
	select {
	case e := <-r.events:
		t.Fatalf("unexpected event up=%v peer=%d", e.up, e.id)
	default:
	}
}

// network connects the members of a test: by TCP, TLS or in memory.
type network interface {
	listen(t testing.TB) net.Listener
	dial(ctx context.Context, addr string) (net.Conn, error)
}

type tcpNetwork struct{}

func (tcpNetwork) listen(t testing.TB) net.Listener {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func (tcpNetwork) dial(ctx context.Context, addr string) (net.Conn, error) {
	var d net.Dialer
	return d.DialContext(ctx, "tcp", addr)
}

// node is a running member.
type node struct {
	*Transport
	*testHandler
	addr string
	stop func()
}

// start runs a member until stop is called or the test ends.
func start(t testing.TB, on network, id uint64, change func(*Config, *testHandler)) *node {
	t.Helper()
	l := on.listen(t)
	rec := newRecorder()
	cfg := Config{ID: id, Cluster: cluster, Listener: l, Dial: on.dial, Handler: rec}
	if change != nil {
		change(&cfg, rec)
	}
	n := &node{Transport: New(cfg), testHandler: rec, addr: l.Addr().String()}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := n.Run(ctx); err != nil {
			t.Errorf("member %d: %v", id, err)
		}
	})
	n.stop = func() { cancel(); wg.Wait() }
	t.Cleanup(n.stop)
	return n
}

// pair starts two members that are peers of each other, and waits until they are
// connected.
func pair(t testing.TB, on network, change func(*Config, *testHandler)) (a, b *node) {
	t.Helper()
	a, b = start(t, on, 1, change), start(t, on, 2, change)
	a.SetPeer(2, b.addr)
	b.SetPeer(1, a.addr)
	a.waitEvent(t, true, 2)
	b.waitEvent(t, true, 1)
	return a, b
}

// waitForFirstFrame waits until the member has received data from its only peer. Before that time,
// the member does not report the loss of the inbound link.
func (n *node) waitForFirstFrame(t *testing.T) {
	t.Helper()
	poll.Until(t, "the first frame", func() bool { return n.Peers()[0].Received > 0 })
}

// memoryNetwork consists of pipes, for tests with virtual time. After disconnect it drops
// all data, and also does not report that the other end was closed.
type memoryNetwork struct {
	mu        sync.Mutex
	listeners map[string]*memListener
	cuts      []chan struct{} // one per connection, closed by disconnect
	dials     []time.Time
	cut       bool
	next      int // number of the last address
}

func newMemory() *memoryNetwork { return &memoryNetwork{listeners: map[string]*memListener{}} }

func (m *memoryNetwork) listen(testing.TB) net.Listener {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.next++
	l := &memListener{m: m, addr: memAddr(rune('a' + m.next)), backlog: make(chan net.Conn, 1000)}
	m.listeners[l.addr.String()] = l
	return l
}

func (m *memoryNetwork) dial(ctx context.Context, addr string) (net.Conn, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.dials = append(m.dials, time.Now())
	if m.cut {
		m.mu.Unlock()
		<-ctx.Done()
		m.mu.Lock()
		return nil, ctx.Err()
	}
	l := m.listeners[addr]
	if l == nil {
		return nil, errors.New("connection refused")
	}
	here, a := net.Pipe()
	b, there := net.Pipe()
	gate := make(chan struct{})
	m.cuts = append(m.cuts, gate)
	l.backlog <- there
	go relay(a, b, gate)
	go relay(b, a, gate)
	return here, nil
}

// relay copies one direction of a connection until it ends. It then closes both ends,
// unless the connection was cut.
func relay(from, to net.Conn, cut <-chan struct{}) {
	var buf [4 << 10]byte
	isCut := func() bool {
		select {
		case <-cut:
			return true
		default:
			return false
		}
	}
	for {
		n, err := from.Read(buf[:])
		if n > 0 && !isCut() { // otherwise drop the data
			_, err = to.Write(buf[:n])
		}
		switch {
		case err == nil:
		case isCut():
			return
		default:
			from.Close()
			to.Close()
			return
		}
	}
}

// disconnect cuts all existing connections and blocks new ones.
func (m *memoryNetwork) disconnect() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.cut = true
	for _, gate := range m.cuts {
		close(gate)
	}
	m.cuts = nil
}

func (m *memoryNetwork) reconnect() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.cut = false
}

type memAddr string

func (memAddr) Network() string  { return "memory" }
func (a memAddr) String() string { return string(a) }

type memListener struct {
	m       *memoryNetwork
	addr    memAddr
	backlog chan net.Conn // closed together with the listener, with m.mu held
}

func (l *memListener) Accept() (net.Conn, error) {
	if c, ok := <-l.backlog; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

// Close also closes connections that were not accepted yet.
func (l *memListener) Close() error {
	l.m.mu.Lock()
	defer l.m.mu.Unlock()
	if l.m.listeners[l.addr.String()] != l {
		return net.ErrClosed
	}
	delete(l.m.listeners, l.addr.String())
	close(l.backlog)
	for c := range l.backlog {
		c.Close()
	}
	return nil
}

func (l *memListener) Addr() net.Addr { return l.addr }
