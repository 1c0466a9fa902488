package member

import (
	"crypto/tls"
	"errors"
	"strings"
	"testing"
)

// TestRejectedPeerName checks the error of a member whose certificate has the right authority, but
// is rejected.
func TestRejectedPeerName(t *testing.T) {
	t.Parallel()
	server, client := peerCertificate(t)
	server = server.Clone()
	server.VerifyConnection = func(tls.ConnectionState) error { return errors.New("the name is not allowed") }
	c := newTestClusterOn(t, realNetwork{t}, 1, PeerTLS(server, client))
	c.open(0)
	conn, err := c.nodes[0].dialPeer(t.Context(), c.peers["n1"])
	if err == nil { // with TLS 1.3, the client receives the error with the first data
		_, err = conn.Read(make([]byte, 1))
		_ = conn.Close()
	}
	if err == nil || !strings.Contains(err.Error(), "remote error: tls: bad certificate") ||
		strings.Contains(err.Error(), "different authorities") {
		t.Errorf("got %v, want the error of TLS, and no claim that the authorities differ", err)
	}
}
