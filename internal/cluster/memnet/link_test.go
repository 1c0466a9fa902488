package memnet

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/nettest"
)

// connected returns both sides of a connection from a to b.
func connected(t *testing.T) (n *Network, a, b net.Conn) {
	t.Helper()
	n = New()
	l := n.Listen("b")
	a, err := n.Dial(t.Context(), "a", "b")
	if err != nil {
		t.Fatal(err)
	}
	if b, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	return n, a, b
}

func send(t *testing.T, c net.Conn, text string) {
	t.Helper()
	if n, err := io.WriteString(c, text); n != len(text) || err != nil {
		t.Fatalf("sent %d of %d bytes: %v", n, len(text), err)
	}
}

func receive(t *testing.T, c net.Conn, want string) {
	t.Helper()
	got := make([]byte, len(want))
	if _, err := io.ReadFull(c, got); err != nil || string(got) != want {
		t.Fatalf("received %q, want %q (error: %v)", got, want, err)
	}
}

// TestLink checks that a link transfers bytes in both directions and in order, and returns
// the errors of TCP after Close.
func TestLink(t *testing.T) {
	n, a, b := connected(t)
	if a.LocalAddr().String() != "a" || a.RemoteAddr().String() != "b" || b.RemoteAddr() != a.LocalAddr() || a.LocalAddr().Network() == "" {
		t.Errorf("connection from %v to %v, want from a to b", a.LocalAddr(), a.RemoteAddr())
	}
	send(t, a, "one ")
	send(t, a, "two")
	receive(t, b, "one two")
	send(t, b, "three")
	receive(t, a, "three")
	send(t, a, "last")
	if err := a.Close(); err != nil {
		t.Fatal(err)
	}
	receive(t, b, "last")
	if _, err := b.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("read after the peer has closed: got error %v, want EOF", err)
	}
	if _, err := b.Write([]byte("x")); !errors.Is(err, syscall.EPIPE) {
		t.Errorf("write after the peer has closed: got error %v, want EPIPE", err)
	}
	for what, err := range map[string]error{
		"close": a.Close(), "deadline": a.SetDeadline(time.Now()),
		"read": second(a.Read(make([]byte, 1))), "write": second(a.Write([]byte("x"))),
	} {
		if !errors.Is(err, net.ErrClosed) {
			t.Errorf("%s after Close: got error %v, want net.ErrClosed", what, err)
		}
	}
	if err := b.Close(); err != nil || len(n.links) != 0 {
		t.Errorf("%d links remain, want 0 (error: %v)", len(n.links), err)
	}
}

func second(_ int, err error) error { return err }

// TestLinkPartition checks that no data arrives and no connection fails during a
// partition. After the partition, all sent data and the end of the stream arrive.
func TestLinkPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, a, b := connected(t)
		n.Partition(map[string]int{"b": 1})
		sent := make(chan int)
		go func() { // one byte more than the receive window
			n, _ := io.WriteString(a, strings.Repeat("x", receiveWindow+1))
			_ = a.Close()
			sent <- n
		}()
		if err := b.SetReadDeadline(time.Now().Add(time.Hour)); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		if _, err := b.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(began) != time.Hour {
			t.Errorf("read during a partition: got error %v after %v, want a timeout after 1h", err, time.Since(began))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if _, err := n.Dial(ctx, "a", "b"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("dial during a partition: got error %v, want context.DeadlineExceeded", err)
		}
		dialed := make(chan error)
		go func() {
			c, err := n.Dial(t.Context(), "a", "b")
			if err == nil {
				err = c.Close()
			}
			dialed <- err
		}()
		synctest.Wait()
		select {
		case n := <-sent:
			t.Errorf("Write returned %d during a partition, want a blocked call", n)
		case err := <-dialed:
			t.Errorf("dial returned during a partition, error %v; want a blocked call", err)
		default:
		}
		if err := b.SetReadDeadline(time.Time{}); err != nil {
			t.Fatal(err)
		}
		n.Partition(nil)
		if err := <-dialed; err != nil {
			t.Error(err)
		}
		if all, err := io.ReadAll(b); len(all) != receiveWindow+1 || err != nil {
			t.Errorf("received %d bytes, want %d (error: %v)", len(all), receiveWindow+1, err)
		}
		if n := <-sent; n != receiveWindow+1 {
			t.Errorf("sent %d bytes, want %d", n, receiveWindow+1)
		}
	})
}

// TestLinkDeadlines checks that a deadline ends a blocked call, and that a later deadline
// replaces an earlier one.
func TestLinkDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, b := connected(t)
		if err := a.SetWriteDeadline(time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}
		if n, err := io.WriteString(a, strings.Repeat("x", receiveWindow+1)); n != receiveWindow || !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("wrote %d bytes, want %d and a timeout (error: %v)", n, receiveWindow, err)
		}
		if err := b.SetDeadline(time.Now().Add(-time.Second)); err != nil {
			t.Fatal(err)
		}
		if _, err := b.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("read after the deadline: got error %v, want a timeout", err)
		}
		if err := a.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}
		go func() {
			_ = a.SetReadDeadline(time.Now().Add(time.Hour))
			time.Sleep(30 * time.Minute)
			_ = b.SetDeadline(time.Time{})
			_, _ = b.Write([]byte("y"))
		}()
		receive(t, a, "y")
		for _, c := range []net.Conn{a, b} {
			if err := c.Close(); err != nil {
				t.Error(err)
			}
		}
	})
}

// TestNetwork checks that connections to an address without a listener are rejected, and
// that a stopped address can neither dial nor accept.
func TestNetwork(t *testing.T) {
	n, a, b := connected(t)
	if _, err := n.Dial(t.Context(), "b", "a"); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("dial an address without a listener: got error %v, want ECONNREFUSED", err)
	}
	l := n.listeners["b"]
	for range backlog {
		if _, err := n.Dial(t.Context(), "a", "b"); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := n.Dial(t.Context(), "a", "b"); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("dial with a full backlog: got error %v, want ECONNREFUSED", err)
	}
	n.Stop("b")
	for _, conn := range []net.Conn{a, b} {
		if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) && !errors.Is(err, net.ErrClosed) {
			t.Errorf("read after stop: got error %v, want EOF or net.ErrClosed", err)
		}
	}
	if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) || l.Addr().String() != "b" {
		t.Errorf("accept after stop: got error %v, want net.ErrClosed", err)
	}
	n.Listen("a")
	if _, err := n.Dial(t.Context(), "b", "a"); !errors.Is(err, net.ErrClosed) {
		t.Errorf("dial from a stopped address: got error %v, want net.ErrClosed", err)
	}
	n.Stop("a")
	if len(n.links) != 0 {
		t.Errorf("%d links remain, want 0", len(n.links))
	}
}

// TestLinkConn runs the conformance test for net.Conn.
func TestLinkConn(t *testing.T) {
	nettest.TestConn(t, func() (a, b net.Conn, stop func(), err error) {
		_, a, b = connected(t)
		return a, b, func() {
			_ = a.Close()
			_ = b.Close()
		}, nil
	})
}

func TestRouteDelaysDataInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, a, b := connected(t)
		start := time.Now()
		n.SetRoute("a", "b", Route{Delay: time.Second})
		send(t, a, "slow ")
		n.SetRoute("a", "b", Route{})
		send(t, a, "fast")
		if err := a.Close(); err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(b)
		if string(got) != "slow fast" || err != nil || time.Since(start) != time.Second {
			t.Errorf("received %q after %v (error: %v)", got, time.Since(start), err)
		}
	})
}

func TestCloseDoesNotOvertakeDelayedData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, a, b := connected(t)
		n.SetRoute("a", "b", Route{Delay: time.Second})
		send(t, b, "last")
		if err := b.Close(); err != nil {
			t.Fatal(err)
		}
		send(t, a, "too late")
		receive(t, a, "last")
		if _, err := a.Write([]byte("x")); !errors.Is(err, syscall.EPIPE) {
			t.Errorf("write after the last data has arrived: got error %v, want EPIPE", err)
		}
	})
}

func TestRouteStallsAtLargeWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, a, b := connected(t)
		n.SetRoute("a", "b", Route{MaxWrite: 5})
		send(t, a, "small")
		receive(t, b, "small")
		start := time.Now()
		time.AfterFunc(time.Minute, func() { n.SetRoute("a", "b", Route{}) })
		send(t, a, "too large")
		receive(t, b, "too large")
		if waited := time.Since(start); waited != time.Minute {
			t.Errorf("the large write has arrived after %v, want a minute", waited)
		}
	})
}

func TestRouteIsCutInOneDirection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _, _ := connected(t)
		n.Listen("a")
		n.SetRoute("a", "b", Route{Cut: true})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := n.Dial(ctx, "b", "a"); err != nil {
			t.Errorf("dial in the other direction: %v", err)
		}
		if _, err := n.Dial(ctx, "a", "b"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("dial on the cut route: %v", err)
		}
	})
}
