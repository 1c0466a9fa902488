package certs

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"slices"
)

type revokedKey struct{ issuer, serial string }

// loadRevoked reads a file with certificate revocation lists. It does not verify their signatures,
// because anyone who can write this file can also replace the CA file.
func loadRevoked(path string) (map[revokedKey]bool, error) {
	if path == "" {
		return nil, nil
	}
	data, err := readPEM(path)
	if err != nil {
		return nil, fmt.Errorf("load revocation list: %w", err)
	}
	lists := [][]byte{data}
	if block, rest := pem.Decode(data); block != nil {
		lists = nil
		for ; block != nil; block, rest = pem.Decode(rest) {
			lists = append(lists, block.Bytes)
		}
	}
	all := map[revokedKey]bool{}
	for _, der := range lists {
		list, err := x509.ParseRevocationList(der)
		if err != nil {
			return nil, fmt.Errorf("load revocation list %s: %w", path, err)
		}
		for _, entry := range list.RevokedCertificateEntries {
			all[revokedKey{string(list.RawIssuer), entry.SerialNumber.String()}] = true
		}
	}
	return all, nil
}

// RevokedError reports that the certificate of the other process was revoked.
type RevokedError struct{ Serial string }

// Error names the certificate.
func (e *RevokedError) Error() string { return "certificate " + e.Serial + " was revoked" }

func (l *credentials) checkRevoked(chain []*x509.Certificate) error {
	for _, cert := range chain {
		if serial := cert.SerialNumber.String(); l.revoked[revokedKey{string(cert.RawIssuer), serial}] {
			return &RevokedError{Serial: serial}
		}
	}
	return nil
}

var errNotAllowed = errors.New("client certificate authentication failed: the certificate has none of the allowed names")

// rejectedClient adds the certificate to an error, so that a diagnosis can name its owner.
type rejectedClient struct {
	error
	leaf *x509.Certificate
}

func (e rejectedClient) Unwrap() error                  { return e.error }
func (e rejectedClient) Certificate() *x509.Certificate { return e.leaf }

// verifyClient checks a client certificate after the signature was verified.
func (s *Source) verifyClient(ctx context.Context, l *credentials, state tls.ConnectionState, remote net.Addr) error {
	var err error
	for _, chain := range state.VerifiedChains {
		if err = l.checkRevoked(chain); err == nil {
			break
		}
	}
	if err != nil {
		return err
	}
	f := &s.files
	leaf := state.PeerCertificates[0]
	if len(f.AllowedCNs) > 0 && !slices.Contains(f.AllowedCNs, leaf.Subject.CommonName) {
		return errNotAllowed
	}
	hasName := func(name string) bool { return leaf.VerifyHostname(name) == nil }
	if len(f.AllowedNames) > 0 && !slices.ContainsFunc(f.AllowedNames, hasName) {
		return errNotAllowed
	}
	if f.MatchAddress {
		return s.matchAddress(ctx, leaf, remote)
	}
	return nil
}

// matchAddress checks that the address of a client matches the subject alternative names of its
// certificate, as etcd does for peers. One of these conditions is sufficient:
//   - The certificate contains the address.
//   - A name in the certificate resolves to the address.
//   - The address resolves to a name that the certificate covers, also with a wildcard.
//
// A certificate without subject alternative names is accepted.
func (s *Source) matchAddress(ctx context.Context, leaf *x509.Certificate, remote net.Addr) error {
	if len(leaf.IPAddresses) == 0 && len(leaf.DNSNames) == 0 {
		return nil
	}
	tcp, ok := remote.(*net.TCPAddr)
	if !ok {
		return nil // a Unix socket of this machine
	}
	ip := tcp.IP.String()
	if leaf.VerifyHostname(ip) == nil || s.matchesInDNS(ctx, leaf, ip) {
		return nil
	}
	return fmt.Errorf("the certificate for %q and %v does not cover the address %s", leaf.DNSNames, leaf.IPAddresses, ip)
}

// matchesInDNS runs all lookups at once, so that a slow one without a match delays no handshake.
func (s *Source) matchesInDNS(ctx context.Context, leaf *x509.Certificate, ip string) bool {
	isCovered := func(name string) bool { return leaf.VerifyHostname(name) == nil }
	isClient := func(addr string) bool { return addr == ip }
	lookups := 1 + len(leaf.DNSNames)
	matches := make(chan bool, lookups)
	go func() { matches <- s.namesOfAddr.Finds(ctx, ip, isCovered) }()
	for _, name := range leaf.DNSNames {
		go func() { matches <- s.addrsOfName.Finds(ctx, name, isClient) }()
	}
	for range lookups {
		if <-matches {
			return true
		}
	}
	return false
}
