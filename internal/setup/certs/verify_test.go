package certs

import (
	"context"
	"crypto/tls"
	"net"
	"testing"
	"time"

	"github.com/concord-kv/concord/test/harness/poll"
	"github.com/concord-kv/concord/test/harness/slowdns"
)

// connFrom is a connection whose client has the given IP address.
type connFrom struct {
	net.Conn
	ip string
}

func (c connFrom) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(c.ip)} }

func TestPeerIsAcceptedAlthoughEachLookupOutlastsAHandshake(t *testing.T) {
	ca := newOwnAuthority(t, "ca")
	cert, key := ca.issue("peer", "peer", slowdns.Unknown, slowdns.Host)
	files := Files{Cert: cert, Key: key, CA: ca.path("ca.pem"), RequireClient: true, MatchAddress: true}
	source := open(t, files, nil)
	defer source.addrsOfName.Close()
	server, err := source.Server()
	if err != nil {
		t.Fatal(err)
	}
	client := source.Client()
	client.ServerName = slowdns.Host
	accepts := func(ip string) bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		near, far := net.Pipe()
		defer near.Close()
		go func() { _ = tls.Client(far, client).Handshake() }() // the server decides
		return tls.Server(connFrom{Conn: near, ip: ip}, server).HandshakeContext(ctx) == nil
	}
	poll.Until(t, "a handshake", func() bool { return accepts("127.0.0.1") })
	if accepts("192.0.2.1") {
		t.Error("the certificate is accepted from another address")
	}
}
