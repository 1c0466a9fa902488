package registry

import (
	"encoding/json"
	"encoding/pem"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/concord-kv/concord/service"
)

// runStored runs a check as a member does: after it was stored as JSON.
func runStored(t *testing.T, c service.Check) error {
	t.Helper()
	value, err := json.Marshal(c)
	if err == nil {
		c, err = service.ParseCheck(value)
	}
	if err != nil {
		t.Fatal(err)
	}
	return runProbe(t.Context(), c, nil)
}

func TestMethodHeadersAndCertificate(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodHead || r.Host != "a.example" || r.Header.Get("X-Key") != "a: b" || r.TLS.ServerName != "example.com" {
			w.WriteHeader(http.StatusBadRequest)
		}
	}))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	for want, change := range map[string]func(*service.Check){
		"":                  func(*service.Check) {},
		"unknown authority": func(c *service.Check) { c.CACert = "" },
		"not other.example": func(c *service.Check) { c.ServerName = "other.example" },
		"HTTP status 400":   func(c *service.Check) { c.Method = "" },
	} {
		c := service.Check{
			URL: server.URL, Method: "head", Headers: "host: a.example\r\nx-key: a: b", ServerName: "example.com",
			CACert: "\ufeff" + strings.ReplaceAll(string(ca), "\n", "\r\n"),
		}
		change(&c)
		if err := runStored(t, c); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestReasonContainsNoHeader(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		conn, _, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()
		io.WriteString(conn, strings.ReplaceAll(r.URL.Query().Get("response"), "KEY", r.Header.Get("X-Key"))+"\r\n\r\n")
		conn.(*net.TCPConn).CloseWrite()
	}))
	defer server.Close()
	for _, response := range []string{"KEY", "HTTP/1.1+200+OK%0AKEY", "HTTP/1.1+200+OK%0AContent-Length:+KEY"} {
		err := runStored(t, service.Check{URL: server.URL + "?response=" + response, Headers: "X-Key: secret"})
		if err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("response %s: got %v, want an error without the value of the header", response, err)
		}
	}
}
