package client

import (
	"crypto/tls"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/concord-kv/concord/internal/setup/certs"
)

func TestAuthoritiesAreLearnedWhileLookupsFail(t *testing.T) {
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	var sawCertificate atomic.Bool
	secure := &tls.Config{ServerName: certs.MemberName, InsecureSkipVerify: true}
	secure.VerifyConnection = func(state tls.ConnectionState) error {
		if state.NegotiatedProtocol == "" { // not a connection for calls
			sawCertificate.Store(true)
		}
		return nil
	}
	const unresolvable = "n1.invalid"
	c, err := New(Config{Endpoints: []string{"former.invalid:1", strings.Replace(server.URL, "127.0.0.1", unresolvable, 1)}, TLS: secure})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	c.current.Load().obsolete.Store(true)
	c.endpoints()[1].ip.Store(new("127.0.0.1")) // the result of an earlier lookup
	c.learnAuthorities(t.Context())
	if !sawCertificate.Load() {
		t.Error("the client has made no handshake")
	}
}
