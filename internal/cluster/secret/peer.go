package secret

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"time"
)

// PeerProtocol is the ALPN protocol name of peer connections. It distinguishes peers from other TLS
// services that have a certificate from the same certificate authority.
const PeerProtocol = "concord-peer"

// peerName is the host name in every peer certificate. A peer is authenticated by the
// signature of the authority, not by its host name, because addresses can change.
const peerName = "peer.concord.internal"

// Certificates have no expiration date, so that a wrong clock cannot stop a cluster.
// 9999-12-31 means "no expiration" (RFC 5280, section 4.1.2.5).
var validity = [2]time.Time{time.Unix(0, 0).UTC(), time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)}

// newTLSConfigs returns the TLS configurations for both ends of a peer connection. Both present the
// given leaf certificate, and trust the CAs in the given pool.
func newTLSConfigs(leaf tls.Certificate, pool *x509.CertPool) (server, client *tls.Config) {
	base := tls.Config{
		MinVersion:   tls.VersionTLS13,
		Certificates: []tls.Certificate{leaf},
		NextProtos:   []string{PeerProtocol},
		Time:         func() time.Time { return validity[0].Add(time.Hour) },
		// Disable session tickets, because a ticket would remain valid after the cluster secret has
		// changed.
		SessionTicketsDisabled: true,
	}
	server = base.Clone()
	client = base.Clone()
	server.ClientAuth = tls.RequireAndVerifyClientCert
	server.ClientCAs = pool
	client.RootCAs = pool
	client.ServerName = peerName
	return server, client
}

// authority is the certificate authority that signs the peer certificates of a cluster.
type authority struct {
	cert *x509.Certificate
	key  ed25519.PrivateKey
}

// newAuthority derives a certificate authority from seed. All processes with the same cluster
// secret get the same CA certificate, because Ed25519 signatures are deterministic (RFC 8032).
func newAuthority(seed []byte) (authority, error) {
	key := ed25519.NewKeyFromSeed(seed)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "concord peers"},
		NotBefore: validity[0], NotAfter: validity[1],
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return authority{}, err
	}
	cert, err := x509.ParseCertificate(der)
	return authority{cert: cert, key: key}, err
}

func (a authority) issue() (tls.Certificate, error) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return tls.Certificate{}, err
	}
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return tls.Certificate{}, err
	}
	template := &x509.Certificate{
		SerialNumber: serial.Add(serial, big.NewInt(2)), // the authority uses 1; 0 is invalid
		Subject:      pkix.Name{CommonName: "concord peer"}, DNSNames: []string{peerName},
		NotBefore: validity[0], NotAfter: validity[1], BasicConstraintsValid: true,
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, public, a.key)
	if err != nil {
		return tls.Certificate{}, err
	}
	leaf, err := x509.ParseCertificate(der)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private, Leaf: leaf}, err
}
