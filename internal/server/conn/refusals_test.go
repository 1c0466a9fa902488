package conn

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/kv"
)

func TestConnectionsWithoutARequestAreFindings(t *testing.T) {
	for first, want := range map[string]string{
		"GET ": "[]", "PROX": "PROXY protocol", "\r\n\r\n": "PROXY protocol", "ruok": "neither HTTP", "\x16abc": "uses TLS", "": "in time",
	} {
		synctest.Test(t, func(t *testing.T) {
			cfg := testConfig(nil)
			for range 5 {
				client, raw := net.Pipe()
				s := NewSplitter(cfg, raw.LocalAddr())
				ctx, cancel := context.WithCancel(t.Context())
				s.admit(ctx, raw, &listener{serving: Everything})
				_, _ = client.Write([]byte(first))
				if first != "" {
					_, _ = s.http.Accept()
				}
				time.Sleep(2 * cfg.Handshake)
				cancel()
				s.Wait()
			}
			if got := fmt.Sprint(cfg.Limits.Findings()); !strings.Contains(got, want) {
				t.Errorf("%q: got %s, want %s", first, got, want)
			}
		})
	}
	if cause, _ := explainHandshake(tls.RecordHeaderError{RecordHeader: [5]byte([]byte("PROXY"))}); !strings.Contains(cause, "PROXY") {
		t.Errorf("at a TLS port: got %q", cause)
	}
}

type revokedClient struct{ error }

func (e revokedClient) Unwrap() error { return e.error }

func (revokedClient) Certificate() *x509.Certificate {
	return &x509.Certificate{Subject: pkix.Name{CommonName: "web"}}
}

func TestRevokedCertificateIsAFinding(t *testing.T) {
	s := NewSplitter(testConfig(nil), &net.TCPAddr{})
	for range 50 {
		s.logRejection(&net.TCPAddr{}, revokedClient{&certs.RevokedError{Serial: "7"}})
	}
	if got := fmt.Sprint(s.cfg.Limits.Findings()); !strings.Contains(got, `"web": certificate 7 was revoked`) {
		t.Errorf("got %s", got)
	}
}

func TestHarmlessHandshakesAreNoWarning(t *testing.T) {
	browser := &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)}
	aborted := &net.OpError{Op: "remote error", Err: errors.New("tls: unknown certificate")}
	s := NewSplitter(testConfig(nil), &net.TCPAddr{})
	fail := func(when string, err error, want int) {
		t.Helper()
		for range 50 {
			s.logRejection(browser, err)
		}
		found := slices.DeleteFunc(s.cfg.Limits.Findings(), func(f kv.Finding) bool { return f.Severity == kv.SeverityInfo })
		if len(found) != want {
			t.Errorf("%s: got %v, want %d warnings", when, found, want)
		}
	}
	fail("a check of a load balancer", errors.New("tls: client offered only unsupported versions: []"), 0)
	fail("without any success", aborted, 1)
	closed := s.handshakeSucceeded(browser)
	fail("while a connection works", aborted, 0)
	closed()
	fail("after its end", aborted, 1)
}

// Behind a proxy, the aborted handshakes of a host can be those of another program.
func TestAbortedHandshakesBesideAWorkingConnectionAreAnInfo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proxy := &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)}
		s := NewSplitter(testConfig(nil), &net.TCPAddr{})
		defer s.handshakeSucceeded(proxy)()
		for range 10 {
			s.logRejection(proxy, &net.OpError{Op: "remote error", Err: errors.New("tls: unknown certificate authority")})
			time.Sleep(time.Second)
		}
		if found := s.cfg.Limits.Findings(); len(found) != 1 || found[0].Severity != kv.SeverityInfo {
			t.Errorf("got %v, want one info", found)
		}
	})
}
