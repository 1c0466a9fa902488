package pod

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/concord-kv/concord/kv"
)

// namespace is an API server. It contains the objects by their path.
type namespace map[string]string

func (n namespace) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	path := strings.TrimPrefix(r.URL.Path, "/")
	body, _ := io.ReadAll(r.Body)
	if r.Method == http.MethodPost {
		var o object[any]
		_ = json.Unmarshal(body, &o)
		path = fmt.Sprint(path, "/", o.Metadata["name"])
	}
	switch stored, exists := n[path]; {
	case r.Method == http.MethodPost && exists:
		w.WriteHeader(http.StatusConflict)
	case r.Method != http.MethodGet:
		n[path] = string(body)
	case exists:
		fmt.Fprint(w, stored)
	default:
		w.WriteHeader(http.StatusNotFound)
	}
}

// runJob runs the job of the chart.
func (n namespace) runJob(t *testing.T, release string, version int, withTLS bool) error {
	server := httptest.NewServer(n)
	defer server.Close()
	suffix := func(version int) string { return strings.TrimSuffix(fmt.Sprint("-v", version), "-v1") }
	o := keysOptions{secret: release + suffix(version), public: release + "-ca", version: version}
	if withTLS {
		o.tls = release + "-tls" + suffix(version)
	}
	if version > 1 {
		o.previous = release + suffix(version-1)
	}
	return o.createObjects(t.Context(), &kubeAPI{base: server.URL + "/", client: server.Client(), log: io.Discard},
		map[string][]byte{"root.token": []byte(kv.NewSecretToken())}, map[string][]byte{"ca.crt": []byte(o.tls)})
}

func TestJobRefusesWrongKeys(t *testing.T) {
	type job struct {
		release string
		version int
	}
	for name, c := range map[string]struct {
		earlier []job
		refused job
		want    string
	}{
		"replaced keys":           {[]job{{"db", 1}, {"db", 1}, {"db", 2}, {"db", 2}}, job{"db", 1}, "were replaced"},
		"keys of a neighbour":     {[]job{{"db", 1}, {"db-v2", 1}}, job{"db", 2}, "another release"},
		"new keys of a neighbour": {[]job{{"db", 1}, {"db", 2}}, job{"db-v2", 1}, "another release"},
		"after a neighbour":       {[]job{{"db", 1}, {"db-v2", 1}}, job{"db", 3}, "another release"},
		"skipped version":         {[]job{{"db", 1}}, job{"db", 3}, "not found"},
	} {
		for _, withTLS := range []bool{true, false} {
			n := namespace{}
			for _, j := range c.earlier {
				if err := n.runJob(t, j.release, j.version, withTLS); err != nil {
					t.Fatalf("%s: %v: %v", name, j, err)
				}
			}
			before := maps.Clone(n)
			if err := n.runJob(t, c.refused.release, c.refused.version, withTLS); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s, TLS %t: got the error %v, want one with %q", name, withTLS, err, c.want)
			}
			if !maps.Equal(n, before) {
				t.Errorf("%s, TLS %t: the refused job has changed objects: %v", name, withTLS, n)
			}
		}
	}
}

func TestJobPublishesTheNewAuthority(t *testing.T) {
	n := namespace{}
	for version := 1; version <= 2; version++ {
		if err := n.runJob(t, "db", version, true); err != nil {
			t.Fatal(err)
		}
	}
	if got, want := n["configmaps/db-ca"], `{"ca.crt":"db-tls-v2","version":"2"}`; !strings.Contains(got, want) {
		t.Errorf("got the config map %s, want the data %s", got, want)
	}
}
