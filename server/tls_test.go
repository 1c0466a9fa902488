package server_test

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/certstest"
)

// TestListeners checks that each address serves its own protocols, with its own TLS configuration.
func TestListeners(t *testing.T) {
	t.Parallel()
	cert, pool := certstest.New(t, "test")
	secure, trusting := &tls.Config{Certificates: []tls.Certificate{cert}}, &tls.Config{RootCAs: pool}
	socket, err := net.Listen("unix", filepath.Join(t.TempDir(), "s"))
	if err != nil {
		t.Fatal(err)
	}
	tcp := func() net.Listener {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	plain, both, calls, pages, health, optional := tcp(), tcp(), tcp(), tcp(), tcp(), tcp()
	cluster := new(testCluster)
	cluster.leader.Store(1)
	start(t, kvtest.NewModel(kv.Limits{}), cluster, server.Config{Addrs: []string{}, TLS: secure, HTTP: server.HTTPConfig{Profiles: true}, Listeners: []net.Listener{
		both, server.Listen(plain, nil, server.Everything), server.Listen(calls, secure, server.OnlyGRPC),
		server.Listen(pages, nil, server.OnlyHTTP), server.Listen(health, secure, server.OnlyHealth),
		server.Listen(socket, nil, server.Everything), server.ListenOptionalTLS(optional, secure, server.Everything),
	}})
	for name, c := range map[string]struct {
		target     string
		tls        bool
		grpc, http bool
		otherPages int
	}{
		"default":     {target: both.Addr().String(), tls: true, grpc: true, http: true, otherPages: 200},
		"plain":       {target: plain.Addr().String(), grpc: true, http: true, otherPages: 200},
		"without TLS": {target: optional.Addr().String(), grpc: true, http: true, otherPages: 200},
		"with TLS":    {target: optional.Addr().String(), tls: true, grpc: true, http: true, otherPages: 200},
		"calls":       {target: calls.Addr().String(), tls: true, grpc: true},
		"pages":       {target: pages.Addr().String(), http: true, otherPages: 200},
		"health":      {target: health.Addr().String(), tls: true, http: true, otherPages: 404},
		"wrong plain": {target: both.Addr().String()},
		"wrong tls":   {target: plain.Addr().String(), tls: true},
		"socket":      {target: "unix://" + socket.Addr().String(), grpc: true},
	} {
		if got := grpcServed(t, c.target, c.tls, trusting); got != c.grpc {
			t.Errorf("%s: gRPC served: %v, want %v", name, got, c.grpc)
		}
		if name == "socket" {
			continue
		}
		web := &http.Client{Transport: &http.Transport{TLSClientConfig: trusting.Clone(), DisableKeepAlives: true}}
		scheme := "http://"
		if c.tls {
			scheme = "https://"
		}
		if status := page(web, scheme+c.target+"/health"); (status == 200) != c.http {
			t.Errorf("%s: /health is %d", name, status)
		}
		for _, path := range []string{"/version", "/debug/pprof/", "/debug/pprof/goroutine", "/debug/pprof/symbol"} {
			if status := page(web, scheme+c.target+path); c.http && status != c.otherPages {
				t.Errorf("%s: %s is %d", name, path, status)
			}
		}
		if status := page(web, scheme+c.target+"/debug/pprof/cmdline"); c.http && status != 404 {
			t.Errorf("%s: /debug/pprof/cmdline returned status %d, want 404", name, status)
		}
	}
}

// page returns the status of a page, or 0 without a response.
func page(c *http.Client, url string) int {
	r, err := c.Get(url)
	if err != nil {
		return 0
	}
	defer r.Body.Close()
	if _, err := io.Copy(io.Discard, r.Body); err != nil {
		return 0
	}
	return r.StatusCode
}

// grpcServed reports whether a gRPC call succeeds.
func grpcServed(t *testing.T, target string, secured bool, cfg *tls.Config) bool {
	t.Helper()
	security := insecure.NewCredentials()
	if secured {
		security = credentials.NewTLS(cfg)
	}
	conn := dial(t, target, security)
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	_, err := pb.NewKVClient(conn).Range(ctx, &pb.RangeRequest{Key: []byte("a")})
	return err == nil
}
