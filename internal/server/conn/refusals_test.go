package conn

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/setup/certs"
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
