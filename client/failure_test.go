package client

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/poll"
)

func TestResponseAboveTheLimit(t *testing.T) {
	t.Parallel()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `"%s%s"`, strings.Repeat("x", 16<<20-2), r.URL.RawQuery)
	}))
	defer s.Close()
	c, err := New(Config{Endpoints: []string{s.URL}, Timeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := c.CallHTTP(t.Context(), "GET", "/v1/keys", nil, new(string)); err != nil {
		t.Errorf("response of 16 MiB: %v", err)
	}
	for method, changes := range map[string]bool{"GET": false, "POST": true} {
		err := c.CallHTTP(t.Context(), method, "/v1/keys?x", nil, new(string))
		if kv.CodeOf(err) != kv.ResourceExhausted || !strings.Contains(err.Error(), "16 MiB") || errors.Is(err, kv.ErrUnavailable) != changes {
			t.Errorf("%s with one more byte: got %v, want an error that names the limit", method, err)
		}
	}
}

func TestConnectFailures(t *testing.T) {
	t.Parallel()
	start := func(cfg *tls.Config) *httptest.Server {
		s := httptest.NewUnstartedServer(http.NotFoundHandler())
		s.TLS, s.EnableHTTP2, s.Config.ErrorLog = cfg, true, slog.NewLogLogger(slog.DiscardHandler, 0)
		t.Cleanup(s.Close)
		if cfg == nil {
			s.Start()
		} else {
			s.StartTLS()
		}
		return s
	}
	secure, mutual := start(&tls.Config{}), start(&tls.Config{ClientAuth: tls.RequireAnyClientCert})
	roots := x509.NewCertPool()
	roots.AddCert(secure.Certificate())
	late := func() time.Time { return secure.Certificate().NotAfter.Add(time.Hour) }
	for _, test := range []struct {
		want     ConnectFailure
		endpoint string
		tls      *tls.Config
	}{
		{ErrUnreachable, "unix://" + t.TempDir() + "/server preface", nil},
		{ErrNoTLS, start(nil).Listener.Addr().String(), &tls.Config{}},
		{ErrServerCertUntrusted, secure.URL, &tls.Config{RootCAs: x509.NewCertPool()}},
		{ErrServerCertUntrusted, secure.URL, certs.Pin{}.Client()},
		{ErrServerCertName, secure.URL, &tls.Config{RootCAs: roots, ServerName: "other"}},
		{ErrServerCertExpired, secure.URL, &tls.Config{RootCAs: roots, Time: late}},
		{ErrClientCertRequired, mutual.URL, &tls.Config{RootCAs: roots}},
	} {
		c, err := New(Config{Endpoints: []string{test.endpoint}, TLS: test.tls, ConnectTimeout: time.Millisecond})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		// A reset of the connection can overtake the alert of the server.
		poll.Until(t, "gRPC: "+test.want.Error(), func() bool {
			_, err := c.Get(t.Context(), "k", kv.Strong)
			return errors.Is(err, test.want) && !errors.Is(err, kv.ErrUnavailable)
		})
		poll.Until(t, "HTTP: "+test.want.Error(), func() bool {
			return errors.Is(c.CallHTTP(t.Context(), "GET", "/v1/keys", nil, nil), test.want)
		})
	}
}

func TestFailuresWithoutType(t *testing.T) {
	for text, want := range map[string]error{
		"error reading server preface: y":                                          ErrOtherProtocol,
		"error reading server preface: read tcp: use of closed network connection": ErrNoHandshake,
		"authentication handshake failed: context deadline exceeded":               ErrNoHandshake,
		`malformed HTTP response "\x00\x00\x06\x04"`:                               ErrOnlyHTTP2,
		`malformed HTTP response "\x15\x03\x01"`:                                   ErrTLSRequired,
		"connection reset by peer":                                                 nil,
	} {
		if got := classify(errors.New(text)); got != want {
			t.Errorf("%s: got %v, want %v", text, got, want)
		}
	}
}
