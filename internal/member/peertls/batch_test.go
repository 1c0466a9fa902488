package peertls

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/concord-kv/concord/internal/setup/certs"
)

var errBroken = errors.New("broken")

// countingConn counts its writes, and fails the next one on demand.
type countingConn struct {
	net.Conn
	writes   atomic.Int64
	failNext atomic.Bool
}

func (c *countingConn) Write(p []byte) (int, error) {
	c.writes.Add(1)
	if c.failNext.Swap(false) {
		return 0, errBroken
	}
	return c.Conn.Write(p)
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// connect returns an outbound connection, the connection below it, and a function that closes it
// and returns what the other side has received.
func connect(t *testing.T) (c *conn, below *countingConn, received func() []byte) {
	dir := t.TempDir()
	certFile, keyFile := filepath.Join(dir, "member.pem"), filepath.Join(dir, "member.key")
	member := certs.Certificate{Name: "member", Hosts: []string{"127.0.0.1"}, Server: true}
	if err := must(certs.NewAuthority(dir, "test", certs.AuthorityLifetime)).Issue(certFile, keyFile, member); err != nil {
		t.Fatal(err)
	}
	server := &tls.Config{Certificates: []tls.Certificate{must(tls.LoadX509KeyPair(certFile, keyFile))}, SessionTicketsDisabled: true}
	client := &tls.Config{RootCAs: must(certs.Authorities(filepath.Join(dir, "ca.pem")))}
	peers := New(server, func() *tls.Config { return client }, false)
	l := peers.Listener(must(net.Listen("tcp", "127.0.0.1:0")))
	t.Cleanup(func() { l.Close() })
	all := make(chan []byte, 1)
	go func() {
		inbound := must(l.Accept())
		defer inbound.Close()
		data, _ := io.ReadAll(inbound) // Close sends no close_notify
		all <- data
	}()
	outbound := must(peers.Dial(t.Context(), l.Addr().String(), func(_ context.Context, addr string) (net.Conn, error) {
		below = &countingConn{Conn: must(net.Dial("tcp", addr))}
		return below, nil
	}))
	return outbound.(*conn), below, func() []byte {
		outbound.Close()
		return <-all
	}
}

func TestWriteBuffersJoinsRecords(t *testing.T) {
	c, below, received := connect(t)
	var want []byte
	for _, size := range []int{0, 1, 16 << 10, batchBytes - 100, batchBytes, 1 << 20} {
		head, payload := []byte("head"), make([]byte, size)
		rand.Read(payload)
		before := below.writes.Load()
		if err := c.WriteBuffers(net.Buffers{head, payload}); err != nil {
			t.Fatal(err)
		}
		if got, most := below.writes.Load()-before, int64(1+size/(batchBytes*3/4)); got < 1 || got > most {
			t.Errorf("%d bytes took %d writes, want 1 to %d", size, got, most)
		}
		must(c.Write([]byte("plain")))
		want = bytes.Join([][]byte{want, head, payload, []byte("plain")}, nil)
	}
	if got := received(); !bytes.Equal(got, want) {
		t.Errorf("received %d bytes that differ from the %d sent", len(got), len(want))
	}
}

func TestFailedBatchEndsTheConnection(t *testing.T) {
	for _, size := range []int{10, 2 * batchBytes} {
		c, below, received := connect(t)
		below.failNext.Store(true)
		if err := c.WriteBuffers(net.Buffers{make([]byte, size)}); !errors.Is(err, errBroken) {
			t.Errorf("batch of %d bytes: error %v, want %v", size, err, errBroken)
		}
		if _, err := c.Write([]byte("later")); !errors.Is(err, errBroken) {
			t.Errorf("write after a failed batch of %d bytes: error %v, want %v", size, err, errBroken)
		}
		if got := received(); len(got) > 0 {
			t.Errorf("received %d bytes after a failed batch", len(got))
		}
	}
}
