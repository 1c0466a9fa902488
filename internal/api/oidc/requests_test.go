package oidc

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/layout/trust"
)

func TestBodyOfRefusalIsOnlyInDetail(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, "blocked "+r.Header.Get("Authorization"), http.StatusForbidden)
	}))
	defer server.Close()
	secrets := t.TempDir()
	if err := os.WriteFile(filepath.Join(secrets, "private"), []byte("CANARY"), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"public": "its response: blocked", "private": ""} {
		i := trust.Issuer{Name: name}
		i.KeysURL = server.URL
		s := New(oneIssuer{issuer: i}, secrets, slog.New(slog.DiscardHandler))
		s.refresh(s.contactOf(i))
		if f := s.Findings("n1")[0]; f.Detail != want || strings.Contains(f.Problem, "blocked") {
			t.Errorf("got %q with the detail %q, want the detail %q", f.Problem, f.Detail, want)
		}
	}
}
