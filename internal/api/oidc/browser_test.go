package oidc

import (
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/oauth2"

	"github.com/concord-kv/concord/internal/keys/wiring"
	"github.com/concord-kv/concord/internal/layout/trust"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/stalled"
)

type oneIssuer struct {
	wiring.Trust
	issuer trust.Issuer
}

func (s oneIssuer) Issuers() []trust.Issuer { return []trust.Issuer{s.issuer} }

// refusingIssuer returns the configuration for a token endpoint that always reports this error.
func refusingIssuer(t *testing.T, status int, code string) *oauth2.Config {
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		_, _ = io.WriteString(w, `{"error": "`+code+`"}`)
	}))
	t.Cleanup(provider.Close)
	return &oauth2.Config{Endpoint: oauth2.Endpoint{TokenURL: provider.URL}}
}

func TestErrorsThatRejectTheClientSecret(t *testing.T) {
	for _, c := range []struct {
		status int
		code   string
		want   bool
	}{
		{status: http.StatusBadRequest, code: "invalid_client", want: true},
		{status: http.StatusUnauthorized, code: "unauthorized_client", want: true},
		{status: http.StatusBadRequest, code: "unauthorized_client"},
		{status: http.StatusBadRequest, code: "invalid_grant"},
		{status: http.StatusUnauthorized, code: "invalid_grant"},
	} {
		i := trust.Issuer{Name: "company"}
		s := New(oneIssuer{issuer: i}, t.TempDir(), slog.New(slog.DiscardHandler))
		_, err := s.redeem(t.Context(), i, refusingIssuer(t, c.status, c.code), "code", "verifier")
		if err == nil || strings.Contains(err.Error(), checkSecret) != c.want || s.hasRejectedSecret(i) != c.want {
			t.Errorf("%d %s: got %v and the findings %v, want a rejected secret: %v", c.status, c.code, err, s.Findings("n2"), c.want)
		}
	}
}

func TestRejectedClientSecretIsAFinding(t *testing.T) {
	dir, i := t.TempDir(), trust.Issuer{Name: "company"}
	s := New(oneIssuer{issuer: i}, dir, slog.New(slog.DiscardHandler))

	_, err := s.redeem(t.Context(), i, refusingIssuer(t, http.StatusUnauthorized, "invalid_client"), "code", "verifier")
	if found := s.Findings("n2"); err == nil || !strings.Contains(err.Error(), checkSecret) || len(found) != 1 {
		t.Errorf("without a secret: %v, findings %v", err, found)
	}
	if err := os.WriteFile(filepath.Join(dir, i.Name), []byte("secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	if found := s.Findings("n2"); found != nil {
		t.Errorf("with a new secret: %v", found)
	}
	if err := issuerError("invalid_client", "no such scope"); strings.Contains(err.Error(), "secret") {
		t.Errorf("the authorization endpoint receives no secret, but its error is %v", err)
	}
}

func TestStalledIssuer(t *testing.T) {
	for _, response := range []string{stalled.Silence, stalled.Body, stalled.Upgrade} {
		t.Run("", func(t *testing.T) {
			need.Long(t)
			t.Parallel()
			provider, i := stalled.Start(t, response), trust.Issuer{Name: "company"}
			i.KeysURL = provider.URL
			s := New(oneIssuer{issuer: i}, "", slog.New(slog.DiscardHandler))
			_, err := s.redeem(t.Context(), i, &oauth2.Config{Endpoint: oauth2.Endpoint{TokenURL: provider.URL}}, "code", "verifier")
			<-provider.Closed
			s.running.Wait()
			if found := s.Findings("n2"); kv.CodeOf(err) != kv.Unavailable || len(found) != 1 {
				t.Errorf("after %q: got %v and the findings %v, want an unreachable issuer", response, err, found)
			}
		})
	}
}
