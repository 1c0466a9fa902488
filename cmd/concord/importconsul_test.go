package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"

	"github.com/concord-kv/concord/kv"
)

// The program consul ignores a slash at the start of a prefix.
func TestImportConsulPrefixWithSlash(t *testing.T) {
	node, addr, _ := startFilled(t, 1)
	consul := startConsul(t, `[{"Key": "app/port", "Value": "ODA="}]`)
	if out, err := exec.Command("concord", "import", "consul", consul, "--prefix", "/app/", "--endpoints", addr).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	res, err := node.Range(t.Context(), kv.Range{Key: []byte("app/port")})
	if err != nil || len(res.KVs) != 1 || string(res.KVs[0].Value) != "80" {
		t.Errorf("got %+v and the error %v, want app/port with the value 80", res.KVs, err)
	}
}

func TestImportConsulWithOmittedKeys(t *testing.T) {
	_, addr, _ := startFilled(t, 1)
	complete := startConsul(t, `[{"Key": "app/port"}, {"Key": "app/secret"}]`)
	filtered := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("X-Consul-Index", "9")
		w.Header().Set("X-Consul-Results-Filtered-By-ACLs", "true")
		fmt.Fprint(w, `[{"Key": "app/port"}]`)
	}))
	defer filtered.Close()
	for _, c := range [][3]string{
		{complete, "--delete", "2 written"},
		{filtered.URL, "--delete", "Nothing was written"},
		{filtered.URL, "--delete=false", "1 key only in Concord; --delete deletes those without a lease:\n           app/secret\n"},
	} {
		out, _ := exec.Command("concord", "import", "consul", c[0], c[1], "--prefix", "app/", "--endpoints", addr).CombinedOutput()
		if !strings.Contains(string(out), c[2]) {
			t.Errorf("%s: got %s, want %q", c[1], out, c[2])
		}
	}
}
