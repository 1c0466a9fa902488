package adminapi

import (
	"net/http/httptest"
	"testing"

	"github.com/concord-kv/concord/internal/api/wire"
)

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
