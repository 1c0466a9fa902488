package registry

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/concord-kv/concord/internal/registry/target"
	"github.com/concord-kv/concord/service"
	"github.com/concord-kv/concord/test/harness/stalled"
)

func expect(t *testing.T, c service.Check, want string) {
	t.Helper()
	if c.Timeout == 0 {
		c.Timeout = 30 * time.Second
	}
	if err := runProbe(t.Context(), c, nil); want == "" && err != nil || want != "" && !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("%s: got the error %v, want %q", c.URL, err, want)
	}
}

func TestHTTP(t *testing.T) {
	var redirected atomic.Bool
	mux := http.NewServeMux()
	mux.HandleFunc("/ok", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })
	mux.HandleFunc("/other", func(http.ResponseWriter, *http.Request) { redirected.Store(true) })
	mux.Handle("/redirect", http.RedirectHandler("/other", http.StatusFound))
	mux.HandleFunc("/slow", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	plain, secure := httptest.NewServer(mux), httptest.NewTLSServer(mux)
	defer secure.Close()
	expect(t, service.Check{URL: plain.URL + "/ok"}, "")
	expect(t, service.Check{URL: plain.URL + "/missing"}, "HTTP status 404")
	expect(t, service.Check{URL: plain.URL + "/slow", Timeout: 20 * time.Millisecond}, "no response within 20ms")
	expect(t, service.Check{URL: plain.URL + "/redirect"}, "do not follow redirects")
	if redirected.Load() {
		t.Error("the check followed a redirect")
	}
	expect(t, service.Check{URL: secure.URL + "/ok"}, "certificate")
	expect(t, service.Check{URL: secure.URL + "/ok", SkipVerify: true}, "")
	expect(t, service.Check{URL: "tcp://" + plain.Listener.Addr().String()}, "")
	plain.Close()
}

func TestStalledTarget(t *testing.T) {
	for _, response := range []string{stalled.Silence, stalled.Header, stalled.Body, stalled.Upgrade} {
		expect(t, service.Check{URL: stalled.Start(t, response).URL, Timeout: 100 * time.Millisecond}, "no response within 100ms")
	}
}

// The reason of an instance changes only after two equal errors, so an error must not contain the
// current time.
func TestCertificateOutsideItsValidity(t *testing.T) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	for year, want := range map[int]string{1960: "is after 1960-01-01T00:00:00Z", 9000: "is before 9000-01-01T00:00:00Z"} {
		date := time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC)
		template := &x509.Certificate{NotBefore: date, NotAfter: date}
		cert, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
		if err != nil {
			t.Fatal(err)
		}
		server := httptest.NewUnstartedServer(nil)
		server.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{cert}, PrivateKey: private}}}
		server.TLS.NextProtos = []string{"h2", "http/1.1"}
		server.StartTLS()
		ca := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}))
		for _, scheme := range []string{"https://", "grpcs://"} {
			expect(t, service.Check{URL: scheme + server.Listener.Addr().String(), CACert: ca}, "not yet valid: the current time "+want)
		}
		server.Close()
	}
}

func TestGRPC(t *testing.T) {
	certs := httptest.NewTLSServer(nil)
	certs.Close()
	start := func(withHealth bool, opts ...grpc.ServerOption) string {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		server, states := grpc.NewServer(opts...), health.NewServer()
		states.SetServingStatus("stopped", healthpb.HealthCheckResponse_NOT_SERVING)
		if withHealth {
			healthpb.RegisterHealthServer(server, states)
		}
		go func() { _ = server.Serve(l) }()
		t.Cleanup(server.Stop)
		return l.Addr().String()
	}
	addr := start(true)
	expect(t, service.Check{URL: "grpc://" + addr}, "")
	expect(t, service.Check{URL: "grpc://" + addr + "/stopped"}, "NOT_SERVING")
	expect(t, service.Check{URL: "grpc://" + addr + "/other"}, "does not know the name")
	expect(t, service.Check{URL: "grpc://" + start(false)}, "no gRPC health service")
	expect(t, service.Check{URL: "grpcs://" + start(true, grpc.Creds(credentials.NewServerTLSFromCert(&certs.TLS.Certificates[0]))), SkipVerify: true}, "")
}

// TestTargets uses a simulated resolver and a simulated network: it opens no connection.
func TestTargets(t *testing.T) {
	names := map[string][]string{
		"db": {"10.0.0.9"}, "both": {"10.0.0.9", "169.254.169.254"}, "mapped": {"::ffff:169.254.169.254"}, "nat64": {"64:ff9b::a9fe:a9fe"},
		"cloud": {"100.100.100.200"}, "cloud6": {"fd00:ec2::254"}, "link6": {"fe80::1%eth0"}, "any": {"0.0.0.0"}, "group": {"224.0.0.1"},
		"alias": {"10.0.0.1"}, "n2.example": {"10.0.0.2"}, "local": {"127.0.0.2"},
	}
	var lookups, dialed []string
	p := prober{
		members: []target.Host{{Addrs: []string{"10.0.0.1"}, Ports: []uint16{2379, 2380}}, {Addrs: []string{"n2.example"}, Ports: []uint16{2479}}},
		lookup: func(_ context.Context, _, host string) (addrs []netip.Addr, _ error) {
			lookups = append(lookups, host)
			for _, text := range names[host] {
				addrs = append(addrs, netip.MustParseAddr(text))
			}
			return addrs, nil
		},
		dial: func(_ context.Context, _, addr string) (net.Conn, error) {
			dialed = append(dialed, addr)
			return nil, syscall.EMFILE
		},
	}
	for url, want := range map[string]string{
		"http://both/": "link-local", "http://mapped/": "link-local", "http://nat64/": "link-local", "tcp://link6:1": "link-local",
		"http://cloud/": "metadata", "http://cloud6/": "metadata", "tcp://any:1": "not the address of a host", "tcp://group:1": "not the address of a host",
		"tcp://10.0.0.1:2380": "port of a member", "tcp://alias:2379": "port of a member", "tcp://10.0.0.2:2479": "port of a member",
		"tcp://local:2479": "port of a member", "tcp://[::1]:2379": "port of a member", "tcp://unknown:1": "has no address",
	} {
		if err := p.run(t.Context(), service.Check{URL: url, Timeout: time.Minute}); !strings.Contains(fmt.Sprint(err), want) || dialed != nil {
			t.Fatalf("%s: got the error %v and connections to %v, want %q and no connection", url, err, dialed, want)
		}
	}
	lookups = nil
	err := p.run(t.Context(), service.Check{URL: "http://db:2379/", Timeout: time.Minute})
	if !errors.Is(err, errLocalFailure) || !slices.Equal(lookups, []string{"db"}) || !slices.Equal(dialed, []string{"10.0.0.9:2379"}) {
		t.Errorf("got the error %v, the lookups %v and connections to %v; want errLocalFailure, one lookup and one connection to its result", err, lookups, dialed)
	}
}

func FuzzGRPCResponse(f *testing.F) {
	f.Add([]byte{0, 0, 0, 0, 2, statusTag, serving})
	f.Fuzz(func(t *testing.T, frame []byte) {
		if checkStatus(frame) == nil && (len(frame) < frameHeader+2 || frame[frameHeader+1]&0x7f != serving) {
			t.Errorf("%x was accepted, want an error", frame)
		}
	})
}

func TestReasonContainsBody(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "{\n\t\"db\": \"pool exhausted\"\x1b}", http.StatusServiceUnavailable)
	}))
	defer server.Close()
	const status, withBody = "HTTP status 503", `HTTP status 503: { "db": "pool exhausted" }`
	for c, want := range map[service.Check]string{
		{URL: server.URL}: withBody,
		{URL: server.URL, Headers: "Host: a.example"}:                  withBody,
		{URL: server.URL, Headers: "X-Token: secret"}:                  status,
		{URL: server.URL + "?token=secret"}:                            status,
		{URL: "http://user:secret@" + server.Listener.Addr().String()}: status,
	} {
		c.Timeout = 30 * time.Second
		if got := fmt.Sprint(runProbe(t.Context(), c, nil)); got != want {
			t.Errorf("%+v: got %q, want %q", c, got, want)
		}
	}
}

func TestTimeoutCoversBody(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	}))
	defer server.Close()
	expect(t, service.Check{URL: server.URL, Timeout: 200 * time.Millisecond}, "no response within 200ms")
}
