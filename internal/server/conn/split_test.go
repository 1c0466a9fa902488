package conn

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"github.com/concord-kv/concord/internal/server/grpcwire"
	"github.com/concord-kv/concord/internal/server/limits"
	"github.com/concord-kv/concord/test/harness/certstest"
)

// identity returns a TLS configuration for a server and a client with the same
// self-signed certificate.
func identity(t testing.TB, name string) (server, client *tls.Config) {
	t.Helper()
	cert, pool := certstest.New(t, name)
	own := []tls.Certificate{cert}
	return &tls.Config{Certificates: own, ClientCAs: pool, ClientAuth: tls.VerifyClientCertIfGiven},
		&tls.Config{Certificates: own, RootCAs: pool, ServerName: "127.0.0.1"}
}

func testConfig(secure *tls.Config) Config {
	log := slog.New(slog.DiscardHandler)
	return Config{
		TLS: WithProtocols(secure, Everything), Handshake: 5 * time.Second,
		Limits: limits.New(limits.Options{}), Internals: grpcwire.NewInternals(grpc.Version, log), Logger: log,
	}
}

// TestCertificateReachesGRPC checks that gRPC receives the verified certificate
// from the splitter's handshake.
func TestCertificateReachesGRPC(t *testing.T) {
	secure, trusting := identity(t, "alice")
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := NewSplitter(testConfig(secure), l.Addr())
	ctx, cancel := context.WithCancel(t.Context())
	accepting := make(chan error, 1)
	go func() { accepting <- s.Accept(ctx, l) }()
	names := make(chan string, 1)
	g := grpc.NewServer(grpc.Creds(Credentials{}), grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		name := "no certificate"
		if p, ok := peer.FromContext(stream.Context()); ok {
			if info, ok := p.AuthInfo.(credentials.TLSInfo); ok && len(info.State.VerifiedChains) > 0 {
				name = info.State.VerifiedChains[0][0].Subject.CommonName
			}
		}
		names <- name
		return nil
	}))
	serving := make(chan error, 1)
	go func() { serving <- g.Serve(s.grpc) }()
	none := trusting.Clone()
	none.Certificates = nil
	for want, secure := range map[string]*tls.Config{"alice": trusting, "no certificate": none} {
		conn, err := grpc.NewClient("passthrough:"+l.Addr().String(), grpc.WithTransportCredentials(credentials.NewTLS(secure)))
		if err != nil {
			t.Fatal(err)
		}
		_ = conn.Invoke(t.Context(), "/any/Method", nil, nil) // only the request matters
		_ = conn.Close()
		if got := <-names; got != want {
			t.Errorf("gRPC received the certificate of %s, want %s", got, want)
		}
	}
	cancel()
	_ = l.Close()
	g.Stop()
	if err := <-accepting; err != nil {
		t.Error(err)
	}
	if err := <-serving; err != nil {
		t.Error(err)
	}
	s.Wait()
}

// TestAcceptedConnectionSurvivesStop checks that a connection stays open when
// the server stops immediately after its protocol detection.
func TestAcceptedConnectionSurvivesStop(t *testing.T) {
	cfg := testConfig(nil)
	for range 300 {
		synctest.Test(t, func(t *testing.T) {
			client, raw := net.Pipe()
			s := NewSplitter(cfg, raw.LocalAddr())
			ctx, cancel := context.WithCancel(t.Context())
			s.admit(ctx, raw, &listener{serving: Everything})
			if _, err := client.Write([]byte(grpcwire.Preface)); err != nil {
				t.Fatal(err)
			}
			c, err := s.grpc.Accept()
			if err != nil {
				t.Fatal(err)
			}
			cancel()
			synctest.Wait()
			go func() { _, _ = client.Write([]byte("more")) }()
			got := make([]byte, 8)
			if n, err := c.Read(got); err != nil || string(got[:n]) != grpcwire.Preface {
				t.Fatalf("%q, %v", got[:n], err)
			}
			if n, err := c.Read(got); err != nil || string(got[:n]) != "more" {
				t.Fatalf("%q, %v", got[:n], err)
			}
			_ = c.Close()
			_ = client.Close()
		})
	}
}

// A rejected client certificate is visible at the default log level, but not each time.
func TestRejectedCertificatesAreLogged(t *testing.T) {
	var out strings.Builder
	s := &Splitter{cfg: Config{Logger: slog.New(slog.NewTextHandler(&out, nil)), Limits: limits.New(limits.Options{})}}
	s.logRejection(&net.TCPAddr{}, io.EOF)
	if out.Len() > 0 {
		t.Errorf("a closed connection was logged: %s", out.String())
	}
	for range 100 {
		s.logRejection(&net.TCPAddr{}, &tls.CertificateVerificationError{Err: errors.New("unknown authority")})
	}
	if n := strings.Count(out.String(), "unknown authority"); n != 7 {
		t.Errorf("%d of 100 rejections were logged, want 7: %s", n, out.String())
	}
}

// A client that aborts each handshake is a finding, unless it then connects, as a browser does.
func TestRetriedHandshakeIsNoRefusal(t *testing.T) {
	secure, trusting := identity(t, "alice")
	trusting.Time = func() time.Time { return secure.Certificates[0].Leaf.NotBefore }
	trusting.Certificates = nil
	for retries, want := range map[bool]int{true: 0, false: 1} {
		synctest.Test(t, func(t *testing.T) {
			s := NewSplitter(testConfig(secure), &net.TCPAddr{})
			for range 10 {
				client, raw := net.Pipe()
				s.logRejection(raw.RemoteAddr(), &net.OpError{Op: "remote error", Err: errors.New("tls: unknown certificate")})
				if retries {
					s.admit(t.Context(), raw, &listener{tls: s.cfg.TLS, serving: Everything})
					if err := tls.Client(client, trusting).Handshake(); err != nil {
						t.Fatal(err)
					}
					go io.Copy(io.Discard, client) // the session ticket
				}
				time.Sleep(time.Second)
				_ = client.Close()
			}
			s.Wait()
			if found := s.cfg.Limits.Findings(); len(found) != want {
				t.Errorf("with retries %v: got the findings %v, want %d", retries, found, want)
			}
		})
	}
}
