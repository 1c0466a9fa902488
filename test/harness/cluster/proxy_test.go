package cluster

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// proxyTest is a connection from member 0 to member 1 through a proxy.
type proxyTest struct {
	*testing.T
	proxy    *Proxy
	from, to net.Conn
}

func newProxyTest(t *testing.T) proxyTest {
	target, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer target.Close()
	p, err := NewProxy([]string{"127.0.0.1:1", target.Addr().String()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	test := proxyTest{T: t, proxy: p}
	test.from = test.dial(1, 77)
	if test.to, err = target.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { test.to.Close() })
	test.receive(test.to, string(hello(77)))
	p.SetID(77, 0) // after the start of the connection
	return test
}

// hello returns the first message of a member.
func hello(id uint64) []byte {
	return binary.LittleEndian.AppendUint64(make([]byte, helloMemberPos), id)
}

// dial connects to a member through the proxy, and sends the first message.
func (t proxyTest) dial(member int, id uint64) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", t.proxy.Addr(member))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	t.send(c, string(hello(id)))
	return c
}

func (t proxyTest) send(c net.Conn, text string) {
	t.Helper()
	if _, err := io.WriteString(c, text); err != nil {
		t.Fatal(err)
	}
}

func (t proxyTest) receive(c net.Conn, want string) {
	t.Helper()
	_ = c.SetReadDeadline(time.Now().Add(30 * time.Second)) // cannot fail for an open TCP connection
	got := make([]byte, len(want))
	if _, err := io.ReadFull(c, got); err != nil || string(got) != want {
		t.Fatalf("received %q and error %v, want %q", got, err, want)
	}
}

// receiveNothing checks that no data arrives for 50 ms.
func (t proxyTest) receiveNothing(c net.Conn) {
	t.Helper()
	_ = c.SetReadDeadline(time.Now().Add(50 * time.Millisecond)) // as in receive
	if n, err := c.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("received %d bytes and error %v during a cut, want a timeout", n, err)
	}
}

// receiveEnd checks that the other side closes the connection.
func (t proxyTest) receiveEnd(c net.Conn) {
	t.Helper()
	_ = c.SetReadDeadline(time.Now().Add(30 * time.Second)) // as in receive
	if _, err := c.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("read returned error %v, want the end of the connection", err)
	}
}

func TestCutBothDirections(t *testing.T) {
	test := newProxyTest(t)
	test.send(test.to, "welcome")
	test.receive(test.from, "welcome")
	for _, member := range []int{0, 1} {
		test.proxy.Cut(member, true, true)
		test.send(test.from, "ping")
		test.send(test.to, "pong")
		test.receiveNothing(test.to)
		test.receiveNothing(test.from)
		test.proxy.Heal()
		test.receive(test.to, "ping")
		test.receive(test.from, "pong")
	}
}

func TestCutOneDirection(t *testing.T) {
	test := newProxyTest(t)
	test.proxy.Cut(0, true, false) // member 0 sends, but does not receive
	test.send(test.from, "ping")
	test.receive(test.to, "ping")
	test.send(test.to, "pong")
	test.receiveNothing(test.from)
	test.proxy.Cut(0, false, true) // member 0 receives, but does not send
	test.receive(test.from, "pong")
	test.send(test.from, "ping")
	test.receiveNothing(test.to)
	test.send(test.to, "pong")
	test.receive(test.from, "pong")
}

func TestCutHoldsEndOfConnection(t *testing.T) {
	test := newProxyTest(t)
	test.proxy.Cut(0, true, true)
	if err := test.from.Close(); err != nil {
		t.Fatal(err)
	}
	test.send(test.to, "pong")
	test.receiveNothing(test.to)
	test.proxy.Heal()
	test.receiveEnd(test.to)
}

// A connection that starts during a cut reaches its member after the cut. Here the member
// does not listen, so the connection ends.
func TestCutHoldsNewConnections(t *testing.T) {
	test := newProxyTest(t)
	test.proxy.Cut(1, true, true)
	test.proxy.SetID(88, 1)
	c := test.dial(0, 88)
	test.receiveNothing(c)
	test.proxy.Heal()
	test.receiveEnd(c)
}

func TestCutClient(t *testing.T) {
	target, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer target.Close()
	p, err := NewClientProxy([]string{target.Addr().String()})
	must(t, err)
	defer p.Close()
	from, err := net.Dial("tcp", p.Addr(0))
	must(t, err)
	defer from.Close()
	to, err := target.Accept()
	must(t, err)
	defer to.Close()

	test := proxyTest{T: t}
	p.Cut(TheClient, true, true)
	test.send(from, "ping")
	test.send(to, "pong")
	test.receiveNothing(to)
	test.receiveNothing(from)
	p.Heal()
	test.receive(to, "ping")
	test.receive(from, "pong")
}
