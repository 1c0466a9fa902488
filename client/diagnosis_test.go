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

func TestIsolatedMemberKeepsItsCause(t *testing.T) {
	leader := wire.Status{Asked: "1", Members: []wire.MemberStatus{{Member: wire.Member{ID: "3", Name: "n3"}}}}
	for asked, want := range map[string]string{
		"3": "silent; it runs and answers this client, but cannot reach n1 (no route to host); check the routes",
		"4": "silent; check the machine",
	} {
		own := wire.Status{Asked: asked, Members: []wire.MemberStatus{{Member: wire.Member{ID: "1", Name: "n1"}, Error: "no route to host"}}}
		found := []kv.Finding{kv.NewFinding("member_down", "n3", "silent", "check the machine")}
		all := []wire.Status{leader, own, own, {}}
		for _, s := range all {
			explainAbsence(found, s, all)
		}
		if !strings.HasPrefix(found[0].String(), want) {
			t.Errorf("got %q, want %q", found[0], want)
		}
	}
}
