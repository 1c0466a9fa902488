package setup

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/concord-kv/concord/test/harness/slowdns"
)

func TestMain(m *testing.M) {
	slowdns.Install()
	m.Run()
}

func TestProbeWaitsForASlowLookup(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(nil)
	defer server.Close()
	addr := strings.Replace(server.Listener.Addr().String(), "127.0.0.1", slowdns.Host, 1)
	if failed := failures(new(Joiner).probeAll(t.Context(), []string{addr})); failed != "" {
		t.Error(failed)
	}
}
