package client

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/diagnosis/released"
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
	refusing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusUnauthorized)
		_ = json.NewEncoder(w).Encode(wire.Error{Code: "unauthenticated"})
	}))
	defer refusing.Close()
	for second, want := range map[string]string{
		same.URL: "[]", other.URL: "different clusters", closed.URL: "refused", refusing.URL: "same credentials",
	} {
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
	status := wire.Status{Members: []wire.MemberStatus{{Member: wire.Member{ID: "1", Name: "n1"}, Error: "no route to host"}}}
	for subject, want := range map[string]string{
		"n1": "silent; n3 runs and answers this client, but cannot reach n1 (no route to host); check the routes",
		"n3": "silent; n3 runs and answers this client: full; raise it",
	} {
		f := kv.NewFinding("member_down", "n3", "silent", "start it")
		explainAbsence(&f, "n3", status, []kv.Finding{kv.NewFinding("system_limit", subject, "full", "raise it")})
		if !strings.HasPrefix(f.String(), want) {
			t.Errorf("got %q, want %q", f, want)
		}
	}
}

func TestAdviceForAnIsolatedMemberFollowsItsErrors(t *testing.T) {
	for failure, want := range map[string]string{"x509: bad certificate": "compare the peer certificate", "lookup n1": "correct the DNS"} {
		f := kv.NewFinding("member_down", "n3", "silent", "")
		explainAbsence(&f, "n3", wire.Status{Members: []wire.MemberStatus{{Error: failure}}}, nil)
		if !strings.HasPrefix(f.Next, want) {
			t.Errorf("%s: got %q, want %q", failure, f.Next, want)
		}
		if !strings.Contains(f.Next, "the firewall") { // a redirect to a proxy causes such errors too
			t.Errorf("%s: %q does not name the firewall", failure, f.Next)
		}
	}
}

func TestStrangerDoesNotSpeakForAnAbsentMember(t *testing.T) {
	leader := wire.Status{Asked: "1", Members: []wire.MemberStatus{{Member: wire.Member{ID: "3", Name: "n3"}}}}
	found := []kv.Finding{kv.NewFinding("member_down", "n3", "silent", "")}
	views := []endpointView{{}, {status: wire.Status{Asked: "4"}}, {status: wire.Status{Cluster: "other", Asked: "3"}}}
	new(Client).askAbsentMembers(t.Context(), found, leader, views)
	if found[0].String() != "silent" {
		t.Errorf("got %q", found[0])
	}
}

func TestDiagnosisPrefersTheMemberThatReachesMost(t *testing.T) {
	view := func(asked string, reachesAll bool) endpointView {
		members := []wire.MemberStatus{{Answered: true}, {Answered: reachesAll}}
		return endpointView{status: wire.Status{Asked: asked, Leader: "1", Health: wire.Health{Serving: true}, Members: members}}
	}
	for leaderReachesAll, want := range map[bool]string{true: "1", false: "2"} {
		if got := bestInformed([]endpointView{view("2", true), view("1", leaderReachesAll)}).status.Asked; got != want {
			t.Errorf("got member %s, want %s", got, want)
		}
	}
}

func TestDiagnosisComparesTheClockOfTheCaller(t *testing.T) {
	for offset, want := range map[time.Duration]string{0: "[]", time.Hour: "ahead of", -time.Hour: "behind"} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Date", time.Now().Add(offset).UTC().Format(http.TimeFormat))
			_ = json.NewEncoder(w).Encode(kv.Diagnosis{Serving: true})
		}))
		c, err := New(Config{Endpoints: []string{s.URL}})
		if err != nil {
			t.Fatal(err)
		}
		d, err := c.Diagnose(t.Context(), kv.DiagnosisRequest{})
		if got := fmt.Sprint(d.Findings); err != nil || !strings.Contains(got, want) {
			t.Errorf("got %s (%v), want %s", got, err, want)
		}
		_ = c.Close()
		s.Close()
	}
}

func TestDiagnosisKeepsWhatAnotherEndpointSays(t *testing.T) {
	starting := wire.Error{Code: "unavailable", Message: "the member does not serve requests yet: waiting for n9"}
	for _, test := range []struct {
		response   any
		kind, want string
	}{
		{starting, "member_down", "is still starting: waiting for n9"},
		{starting, "no_majority", "is still starting: waiting for n9"},
		{starting, "", "is still starting: waiting for n9"},
		{wire.Status{Cluster: "b"}, "other_secret", "serves as another cluster"},
	} {
		other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if _, fails := test.response.(wire.Error); fails {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
			_ = json.NewEncoder(w).Encode(test.response)
		}))
		t.Cleanup(other.Close)
		status, diagnosis := wire.Status{Cluster: "a", Health: wire.Health{Serving: true}}, kv.Diagnosis{Serving: true}
		if test.kind != "" {
			status.Members = []wire.MemberStatus{{Member: wire.Member{ID: "3", Name: "n3", ClientAddrs: []string{other.URL}}}}
			diagnosis = kv.Diagnosis{Missing: []string{"n3"}, Findings: []kv.Finding{kv.NewFinding(test.kind, "n3", "silent", "")}}
		}
		leader := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_ = json.NewEncoder(w).Encode(map[string]any{wire.GetStatus.Path: status, wire.GetDiagnosis.Path: diagnosis}[r.URL.Path])
		}))
		t.Cleanup(leader.Close)
		c, err := New(Config{Endpoints: []string{leader.URL, other.URL}})
		if err != nil {
			t.Fatal(err)
		}
		d, err := c.Diagnose(t.Context(), kv.DiagnosisRequest{})
		if err != nil || len(d.Findings) != 1 || !strings.Contains(d.Findings[0].Problem, test.want) {
			t.Errorf("%s: got %v (%v), want %q", test.kind, d.Findings, err, test.want)
		}
		_ = c.Close()
	}
}

func TestMemberWithoutPeersKeepsItsCause(t *testing.T) {
	own := released.Read([]kv.Finding{{Kind: "leader", Subject: "n3", Problem: "it was started without their addresses", Next: "add --peers"}})[0]
	for _, kind := range []string{"member_down", "no_majority"} {
		f := kv.NewFinding(kind, "n3", "silent", "start it")
		explainAbsence(&f, "n3", wire.Status{}, []kv.Finding{own})
		if !strings.Contains(f.String(), own.String()) {
			t.Errorf("got %q, want %q", f, own)
		}
	}
}
