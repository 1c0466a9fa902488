package server_test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest"
	"github.com/concord-kv/concord/server"
)

// TestIndexPage checks that the client port describes itself to a browser.
func TestIndexPage(t *testing.T) {
	t.Parallel()
	addrs, _ := start(t, kvtest.NewModel(kv.Limits{}), led(), server.Config{})
	web := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := web.Get("http://" + addrs[0].String() + "/")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if text, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != http.StatusOK || !strings.Contains(string(text), "/readyz") {
		t.Errorf("got %s, %q (%v), want 200 and a list of pages", resp.Status, text, err)
	}
}

// TestOptions checks that a request without the header Origin passes the filter for other sites.
func TestOptions(t *testing.T) {
	t.Parallel()
	addrs, _ := start(t, kvtest.NewModel(kv.Limits{}), led(), server.Config{})
	web := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	req, err := http.NewRequestWithContext(t.Context(), http.MethodOptions, "http://"+addrs[0].String()+"/v1/keys/a", nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := web.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if allow := resp.Header.Get("Allow"); resp.StatusCode != http.StatusOK || !strings.Contains(allow, "HEAD") {
		t.Errorf("got %s with Allow %q, want 200 and a list with HEAD", resp.Status, allow)
	}
}
