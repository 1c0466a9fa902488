package client

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/kv"
)

func TestDiagnosisNamesUnusableEndpoints(t *testing.T) {
	serve := func(cluster string) *httptest.Server {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var response any = wire.Status{Cluster: cluster, Health: wire.Health{Serving: true}}
			if r.URL.Path == wire.GetDiagnosis.Path {
				response = kv.Diagnosis{Serving: true}
			}
			_ = json.NewEncoder(w).Encode(response)
		}))
		t.Cleanup(s.Close)
		return s
	}
	first, same, other, closed := serve("a"), serve("a"), serve("b"), serve("a")
	closed.Close()
	for second, want := range map[string]string{same.URL: "[]", other.URL: "different clusters", closed.URL: "refused"} {
		c, err := New(Config{Endpoints: []string{first.URL, second}})
		if err != nil {
			t.Fatal(err)
		}
		d, err := c.Diagnose(t.Context(), kv.DiagnosisRequest{})
		if got := fmt.Sprint(d.Findings); err != nil || !strings.Contains(got, want) {
			t.Errorf("got %s (%v), want %s", got, err, want)
		}
		_ = c.Close()
	}
}
