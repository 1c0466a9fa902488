package member

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/diagnosis/doctor"
	"github.com/concord-kv/concord/internal/member/peertls"
	"github.com/concord-kv/concord/test/harness/certstest"
)

// dialWith returns the function that members use to connect to each other.
func dialWith(c TLSConfig) func(context.Context, string) (net.Conn, error) {
	n := &Node{record: new(doctor.Record)}
	if c.Client != nil {
		n.peerTLS = peertls.New(new(tls.Config), c.Client, false)
	}
	return n.dialPeer
}

// peerCertificate returns the TLS configurations of a cluster whose members share one self-signed
// certificate.
func peerCertificate(t testing.TB) (server *tls.Config, client func() *tls.Config) {
	t.Helper()
	cert, pool := certstest.New(t, "member")
	cfg := &tls.Config{
		MinVersion: tls.VersionTLS13, RootCAs: pool, ClientCAs: pool, ClientAuth: tls.RequireAndVerifyClientCert,
		Certificates: []tls.Certificate{cert},
	}
	return cfg, func() *tls.Config { return cfg }
}

// TestPeerTLS checks that a cluster can be formed, joined and used with TLS between the members,
// and that a member immediately notices a closed connection.
func TestPeerTLS(t *testing.T) {
	t.Parallel()
	server, client := peerCertificate(t)
	c := newTestClusterOn(t, realNetwork{t}, 3, PeerTLS(server, client), Timing(100*time.Millisecond, 20*time.Second))
	c.openAll()
	for i, n := range c.nodes {
		if _, err := n.Put(t.Context(), fmt.Sprint(i), "x"); err != nil {
			t.Fatal(err)
		}
	}
	c.close(2)
	c.waitFor(func() error {
		connected := 0
		for _, p := range c.nodes[0].transport.Peers() {
			if p.Connected {
				connected++
			}
		}
		if connected != 1 {
			return fmt.Errorf("%d peers are connected, want 1", connected)
		}
		return nil
	})
	c.dirs[2] += "-lost"
	c.open(2, Rejoin())
	checkValue(t, c.nodes[2], "0", "x")
	for i := range c.nodes {
		c.kill(i) // The last clean stop would take half of the election timeout.
	}
}

// TestPeerTLSRejects checks that a member accepts no connection without TLS or without a valid
// certificate.
func TestPeerTLSRejects(t *testing.T) {
	t.Parallel()
	server, client := peerCertificate(t)
	_, otherClient := peerCertificate(t)
	c := newTestClusterOn(t, realNetwork{t}, 1, PeerTLS(server, client))
	c.open(0)
	for name, cfg := range map[string]TLSConfig{
		"no TLS":                {},
		"other certificate":     {Client: otherClient},
		"no client certificate": {Client: func() *tls.Config { return &tls.Config{RootCAs: client().RootCAs} }},
		"wrong server name":     {Client: func() *tls.Config { return &tls.Config{RootCAs: client().RootCAs, ServerName: "x"} }},
	} {
		conn, err := dialWith(cfg)(t.Context(), c.peers["n1"])
		if err == nil { // with TLS 1.3, the client receives the error with the first data
			_ = conn.SetReadDeadline(time.Now().Add(2 * time.Minute))
			_, err = conn.Write([]byte("cncd\x01\x00\x04\x00 followed by invalid data that is longer than a header"))
			if err == nil {
				_, err = conn.Read(make([]byte, 1))
			}
			_ = conn.Close()
		}
		if err == nil {
			t.Errorf("%s: the member has accepted the connection", name)
		}
	}
}
