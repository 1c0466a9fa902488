package transport

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/certstest"
)

// tlsNetwork is a tcpNetwork with TLS.
type tlsNetwork struct{ cfg *tls.Config }

func newTLSNetwork(t testing.TB) tlsNetwork {
	t.Helper()
	cert, pool := certstest.New(t, "member")
	return tlsNetwork{&tls.Config{
		Certificates: []tls.Certificate{cert},
		RootCAs:      pool, ClientCAs: pool, ClientAuth: tls.RequireAndVerifyClientCert,
	}}
}

func (s tlsNetwork) listen(t testing.TB) net.Listener {
	return tls.NewListener(tcpNetwork{}.listen(t), s.cfg)
}

func (s tlsNetwork) dial(ctx context.Context, addr string) (net.Conn, error) {
	return (&tls.Dialer{Config: s.cfg}).DialContext(ctx, "tcp", addr)
}

// Messages, streams and calls work over TLS. A peer without TLS cannot connect.
func TestTLS(t *testing.T) {
	on := newTLSNetwork(t)
	got := make(chan int, 10)
	a, b := pair(t, on, func(_ *Config, r *testHandler) {
		r.receive = func(_ uint64, _ Channel, p []byte) { got <- len(p) }
		r.stream = func(_ uint64, _ []byte, in io.Reader) error { _, err := io.Copy(io.Discard, in); return err }
		r.call = func(_ string, p []byte) ([]byte, error) { return p, nil }
	})
	for _, size := range []int{0, 100, maxCopied + 1, 1 << 20} {
		if !a.Send(2, Append, make([]byte, size)) {
			t.Fatal("not sent")
		}
		if n := <-got; n != size {
			t.Errorf("sent %d bytes, received %d", size, n)
		}
	}
	if err := a.SendStream(t.Context(), 2, nil, func(w io.Writer) error { _, err := w.Write(make([]byte, 1<<20)); return err }); err != nil {
		t.Error(err)
	}
	if p, err := b.Call(t.Context(), a.addr, []byte("x")); err != nil || string(p) != "x" {
		t.Errorf("Call = %q, %v", p, err)
	}
	c := start(t, tcpNetwork{}, 3, nil)
	c.SetPeer(1, a.addr)
	for c.Peers()[0].Err == nil {
		time.Sleep(time.Millisecond)
	}
	b.stop()
	a.waitEvent(t, false, 2)
}
