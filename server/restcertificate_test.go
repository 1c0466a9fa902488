package server_test

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"strings"
	"testing"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/server"
	"github.com/concord-kv/concord/test/harness/certstest"
)

// TestRESTCertificate checks that a client certificate identifies the user,
// except in requests that a page of another site could send.
func TestRESTCertificate(t *testing.T) {
	t.Parallel()
	node, err := concord.Open(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	addPasswordlessUsers(t, t.Context(), node)
	cert, pool := certstest.New(t, "test")
	clients := x509.NewCertPool()
	secure := &tls.Config{Certificates: []tls.Certificate{cert}, ClientAuth: tls.VerifyClientCertIfGiven, ClientCAs: clients}
	alice, eve, root := certificateFor(t, "alice", clients), certificateFor(t, "eve", clients), certificateFor(t, "root", clients)
	addrs, stop := start(t, node, node, server.Config{Addrs: []string{"127.0.0.1:0"}, TLS: secure})
	defer stop()
	const fromOtherSite = "text/plain; site=other"
	for _, c := range []struct {
		cert                  *tls.Certificate
		method, path, content string
		status                int
		want                  string
	}{
		{&alice, "GET", "status", "application/json", 200, "1 of 1 voters"},
		{&alice, "GET", "status", "application/json; charset=utf-8", 200, ""},
		{&alice, "GET", "status", "", 200, "1 of 1 voters"},
		{&alice, "GET", "status", fromOtherSite, 401, "user name is empty"},
		{&root, "POST", "leave", fromOtherSite, 403, `"code":`},
		{&alice, "POST", "leave", "text/plain", 403, "permission denied"},
		{&root, "GET", "/debug/vars", "", 200, "memstats"},
		{&root, "GET", "/debug/vars", fromOtherSite, 401, ""},
		{&alice, "GET", "/debug/vars", "", 403, ""},
		{&eve, "GET", "/v1/auth/tokens", "", 403, "does not belong to a user"},
		{&alice, "POST", "leave", "application/json", 403, "permission denied"},
		{&eve, "POST", "leave", "application/json", 403, "does not belong to a user"},
		{&root, "POST", "leave", "application/json", 409, "the only voter"},
		{nil, "GET", "status", "application/json", 401, ""},
	} {
		cfg := &tls.Config{RootCAs: pool}
		if c.cert != nil {
			cfg.Certificates = []tls.Certificate{*c.cert}
		}
		if !strings.HasPrefix(c.path, "/") {
			c.path = "/v1/cluster/" + c.path
		}
		req := newRequest(t, c.method, "https://"+addrs[0].String()+c.path, "")
		if c.content == fromOtherSite {
			req.Header.Set("Sec-Fetch-Site", "cross-site")
		}
		req.Header.Set("Content-Type", c.content)
		resp, text := do(t, &http.Transport{TLSClientConfig: cfg}, req)
		if resp.StatusCode != c.status || !strings.Contains(text, c.want) {
			t.Errorf("%s %s as %q: %s %s", c.method, c.path, c.content, resp.Status, text)
		}
	}
}
