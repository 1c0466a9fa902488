package server_test

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/certstest"
	"github.com/concord-kv/concord/test/harness/need"
)

// TestStarting checks the responses before a member is open, and that the server then serves the
// same listener, with and without TLS.
func TestStarting(t *testing.T) {
	t.Parallel()
	for name, secure := range map[string]bool{"plain": false, "TLS": true} {
		t.Run(name, func(t *testing.T) {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			cfg, web, creds, base := server.Config{Listeners: []net.Listener{l}}, new(http.Client), insecure.NewCredentials(), "http://"
			if secure {
				cert, pool := certstest.New(t, "test")
				cfg.TLS = &tls.Config{Certificates: []tls.Certificate{cert}}
				trusting := &tls.Config{RootCAs: pool}
				web.Transport, creds, base = &http.Transport{TLSClientConfig: trusting}, credentials.NewTLS(trusting), "https://"
			}
			s := server.NewStarting(cfg)
			s.SetReason("waiting for n2")
			base += l.Addr().String()
			for path, want := range map[string]struct {
				code int
				text string
			}{
				"/livez": {200, "ok"}, "/version": {200, "etcdserver"}, "/health": {503, "waiting for n2"},
				"/readyz": {503, "[-]started failed: waiting for n2"}, "/v1/status": {503, `"unavailable"`},
			} {
				if code, body := fetch(t, web, base+path); code != want.code || !strings.Contains(body, want.text) {
					t.Errorf("%s: got %d %q, want %d %q", path, code, body, want.code, want.text)
				}
			}
			conn := dial(t, l.Addr().String(), creds)
			client, probes := pb.NewKVClient(conn), healthpb.NewHealthClient(conn)
			put := &pb.PutRequest{Key: []byte("a")}
			if _, err := client.Put(t.Context(), put); status.Code(err) != codes.Unavailable || !strings.Contains(err.Error(), "waiting for n2") {
				t.Errorf("Put = %v, want Unavailable with the reason", err)
			}
			for service, want := range map[string]healthpb.HealthCheckResponse_ServingStatus{
				"": healthpb.HealthCheckResponse_NOT_SERVING, "grpc.health.v1.Health": healthpb.HealthCheckResponse_SERVING,
			} {
				if got, err := probes.Check(t.Context(), &healthpb.HealthCheckRequest{Service: service}); err != nil || got.Status != want {
					t.Errorf("health of %q: %v, %v", service, got, err)
				}
			}
			s.Stop()
			m := newConditionCluster()
			cfg.Addrs = []string{}
			start(t, kvtest.NewModel(kv.Limits{}), m, cfg)
			checkGRPCAndHTTP(t, dial(t, l.Addr().String(), creds), web, base)
		})
	}
}

// A client cannot repeat every write after a lost connection. So each request must get a response
// while the listener passes to the final server.
func TestStartingStopAnswersEveryRequest(t *testing.T) {
	need.Long(t)
	t.Parallel()
	cert, pool := certstest.New(t, "test")
	for round := range 20 {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		cfg, transport, creds := server.Config{Listeners: []net.Listener{l}, Addrs: []string{}}, new(http.Transport), insecure.NewCredentials()
		scheme := "http://"
		if round%2 == 1 {
			cfg.TLS, transport.TLSClientConfig = &tls.Config{Certificates: []tls.Certificate{cert}}, &tls.Config{RootCAs: pool}
			creds, scheme = credentials.NewTLS(transport.TLSClientConfig), "https://"
		}
		conn := dial(t, l.Addr().String(), creds)
		put := func() error {
			_, err := pb.NewKVClient(conn).Put(t.Context(), &pb.PutRequest{Key: []byte("a")})
			return err
		}
		post := func() error {
			url := scheme + l.Addr().String() + "/v3/kv/put"
			resp, err := (&http.Client{Transport: transport}).Post(url, "application/json", strings.NewReader(`{"key": "YQ=="}`))
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			body, err := io.ReadAll(resp.Body)
			if err == nil && resp.StatusCode != http.StatusOK {
				return errors.New(string(body))
			}
			return err
		}
		finishStarting(t, cfg, put, put, post, post)
	}
}

// finishStarting replaces a temporary server by the final one, while it repeats requests until they
// succeed.
func finishStarting(t *testing.T, cfg server.Config, requests ...func() error) {
	brief := cfg
	brief.Etcd.RequestTimeout = time.Millisecond
	starting := server.NewStarting(brief)
	var answered, finished sync.WaitGroup
	answered.Add(len(requests))
	for _, request := range requests {
		finished.Go(func() {
			err := request()
			answered.Done()
			for ; err != nil; err = request() {
				if !strings.Contains(err.Error(), "does not serve requests yet") {
					t.Errorf("got %q, want the response of a server", err)
					return
				}
			}
		})
	}
	answered.Wait()
	starting.Stop()
	_, stop := start(t, kvtest.NewModel(kv.Limits{}), newConditionCluster(), cfg)
	defer stop()
	finished.Wait()
}

func TestStartingStopClosesSilentConnections(t *testing.T) {
	need.Long(t)
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	s := server.NewStarting(server.Config{Listeners: []net.Listener{l}, Handshake: time.Hour})
	silent, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	fetch(t, new(http.Client), "http://"+l.Addr().String()+"/livez") // the server accepts connections in order
	s.Stop()
	if _, err := silent.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("got %v, want a closed connection", err)
	}
}
