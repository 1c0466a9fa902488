package certs

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"net/url"
	"slices"
)

// A member that trusts several certificate authorities announces them to its clients in the TLS
// handshake. The member's chain contains the CA certificates, and the member's own certificate
// lists their pins (see [Pin]) as URIs, from the oldest to the newest. The list is needed because
// anyone could append a certificate to a chain, whereas a trusted authority has signed the list.

// String returns the pin in hexadecimal.
func (p Pin) String() string { return hex.EncodeToString(p[:]) }

func (p Pin) uri() *url.URL {
	return &url.URL{Scheme: "urn", Opaque: "concord:authority:" + p.String()}
}

// Certificates returns the certificate of a, followed by the other certificates in its ca.pem.
func (a *Authority) Certificates() []*x509.Certificate {
	others := slices.DeleteFunc(slices.Clone(a.all), func(c *x509.Certificate) bool { return PinOf(c) == a.Pin() })
	return append([]*x509.Certificate{a.cert}, others...)
}

func (a *Authority) announce(template *x509.Certificate) {
	if len(a.all) > 1 {
		for _, cert := range a.all {
			template.URIs = append(template.URIs, PinOf(cert).uri())
		}
	}
}

// AuthoritiesIn returns the CA certificates in a member's certificate chain, in the order of
// [Authority.Certificates].
func AuthoritiesIn(chain *tls.Certificate) (all []*x509.Certificate) {
	for _, der := range chain.Certificate[1:] {
		if cert, err := x509.ParseCertificate(der); err == nil {
			all = append(all, cert)
		}
	}
	return all
}

// Adopt returns the CAs that a client should trust after a verified TLS handshake with a member.
// The CAs that the member announces in its certificate come first.
func Adopt(trusted []*x509.Certificate, state *tls.ConnectionState) (next []*x509.Certificate) {
	if len(state.VerifiedChains) == 0 {
		return trusted
	}
	chain := state.VerifiedChains[0]
	signer := slices.IndexFunc(trusted, chain[len(chain)-1].Equal)
	if signer < 0 {
		return trusted
	}
	candidates := slices.Concat(trusted, state.PeerCertificates[1:])
	for _, uri := range chain[0].URIs {
		// Find the CA whose public key has the hash in this URI.
		at := slices.IndexFunc(candidates, func(c *x509.Certificate) bool {
			// The hash covers only the public key. The self-signature proves that the rest of the
			// certificate is unaltered.
			return PinOf(c).uri().String() == uri.String() && c.CheckSignatureFrom(c) == nil
		})
		if at >= 0 {
			next = append(next, candidates[at])
		}
	}
	// Keep trusting trusted[signer], the CA that signed the member's certificate, and the newer CAs
	// after it. The member may not have learned of the newer ones yet.
	return withoutDuplicates(append(next, trusted[signer:]...))
}

func withoutDuplicates(all []*x509.Certificate) (unique []*x509.Certificate) {
	for _, cert := range all {
		if !slices.ContainsFunc(unique, cert.Equal) {
			unique = append(unique, cert)
		}
	}
	return unique
}

// EncodeAuthorities returns certificates as PEM, without duplicates.
func EncodeAuthorities(all []*x509.Certificate) (text string) {
	for _, cert := range withoutDuplicates(all) {
		text += encodePEM("CERTIFICATE", cert.Raw)
	}
	return text
}
