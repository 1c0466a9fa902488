package doctor

import (
	"fmt"
	"net"

	"github.com/concord-kv/concord/internal/keys/wiring"
)

// Refused passes a refusal to the member's server, which counts those of all listeners.
func (r *Record) Refused(client net.Addr, refusal *wiring.Refusal) {
	if s := r.server.Load(); s != nil {
		s.Refused(client, refusal)
	}
}

// RefusedPeer counts a failed handshake at the peer port.
func (r *Record) RefusedPeer(from net.Addr, err error) {
	r.Refused(from, &wiring.Refusal{
		Reason: "PEER_PORT", What: "connections", Kind: wiring.StrayRequests,
		Cause: fmt.Sprintf("it connects to the peer port, and is not accepted as a member (%.220v)", err),
		Next:  "give a client the client port; give a new member the cluster name, and the secret or certificates, of this cluster",
	})
}
