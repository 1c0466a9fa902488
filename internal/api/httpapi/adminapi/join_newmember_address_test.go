package adminapi

import (
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/test/harness/slowdns"
)

func TestMain(m *testing.M) {
	slowdns.Install()
	m.Run()
}

func TestNewMemberIsReachedAfterASlowLookup(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(nil)
	defer server.Close()
	addr := strings.Replace(server.Listener.Addr().String(), "127.0.0.1", slowdns.Host, 1)
	if err := checkPeerAddrs(t.Context(), &wire.JoinRequest{Name: "new", PeerAddrs: []string{addr}}, nil); err != nil {
		t.Error(err)
	}
}

func TestOnlyAVoterBlocksItsAddress(t *testing.T) {
	server := httptest.NewServer(nil)
	defer server.Close()
	r := &wire.JoinRequest{Name: "new", PeerAddrs: []string{server.Listener.Addr().String()}}
	for _, learner := range []bool{false, true} {
		err := checkPeerAddrs(t.Context(), r, []wire.Member{{Name: "old", PeerAddrs: r.PeerAddrs, Learner: learner}})
		if (err == nil) != learner {
			t.Errorf("learner: %v, error: %v", learner, err)
		}
	}
}
