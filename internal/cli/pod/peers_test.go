package pod

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/concord-kv/concord/internal/cluster/secret"
)

func TestMemberResponds(t *testing.T) {
	member := func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") }
	peerPort := func(h http.Handler) *httptest.Server {
		server := httptest.NewUnstartedServer(h)
		server.TLS = &tls.Config{NextProtos: []string{secret.PeerProtocol}}
		server.StartTLS()
		return server
	}
	for name, c := range map[string]struct {
		start   func(http.Handler) *httptest.Server
		handler http.HandlerFunc
		want    bool
	}{
		"member":          {httptest.NewServer, member, true},
		"member with TLS": {httptest.NewTLSServer, member, true},
		"peer port":       {peerPort, member, true},
		"supervisor":      {httptest.NewServer, func(http.ResponseWriter, *http.Request) {}, false},
		"TCP proxy":       {httptest.NewServer, func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, false},
		"HTTP proxy": {httptest.NewServer, func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "no upstream", http.StatusServiceUnavailable)
		}, false},
	} {
		server := c.start(c.handler)
		if got := memberResponds(server.Listener.Addr().String()); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
		server.Close()
	}
}
