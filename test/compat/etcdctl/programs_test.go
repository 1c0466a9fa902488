package etcdctl

import (
	"os/exec"
	"regexp"
	"testing"

	"github.com/concord-kv/concord/test/harness/cluster"
)

// endpoints matches the client addresses that concord dev prints.
var endpoints = regexp.MustCompile(`(127\.0\.0\.1:\d+(?:,127\.0\.0\.1:\d+){2})\D`)

// concordDev runs concord dev with three members until the end of the test, and returns their
// addresses.
func concordDev(t *testing.T) string {
	t.Helper()
	cmd := exec.Command(cluster.ConcordFor(t), "dev", "--nodes", "3", "--port", "0", "--data-dir", t.TempDir())
	found, err := cluster.StartFor(t, cmd).WaitFor(endpoints)
	if err != nil {
		t.Fatal(err)
	}
	return found
}
