package main

import (
	"os/exec"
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
