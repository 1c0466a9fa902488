package certs

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"slices"
	"sync"
	"time"
	"weak"
)

// served contains the sources of the servers in this process.
var served sync.Map // weak.Pointer[Source]

// Expiry describes a certificate that has expired, or will soon.
type Expiry struct {
	*x509.Certificate
	// Place is a file, or another description of where the certificate is used.
	Place string
	// Own is true for the authority with which the member signs. Spare is true for a trusted authority that may be unused.
	Own, Spare bool
}

// Expiring checks the chains and authorities in the files of all servers of this process. The first to expire is first. It
// checks the certificates of other only if the process has no such files.
func Expiring(now time.Time, other ...*x509.Certificate) (all []Expiry) {
	for key := range served.Range {
		if s := key.(weak.Pointer[Source]).Value(); s == nil {
			served.Delete(key)
		} else {
			all = append(all, s.reload().expiries(&s.files)...)
		}
	}
	if len(all) == 0 {
		for _, c := range other {
			all = append(all, Expiry{Certificate: c, Place: "its TLS configuration"})
		}
	}
	all = slices.DeleteFunc(all, func(e Expiry) bool { return !e.due(now) })
	slices.SortStableFunc(all, func(a, b Expiry) int { return a.NotAfter.Compare(b.NotAfter) })
	return all
}

// due leaves room for the automatic renewal of short certificates. A new authority must first reach all clients.
func (e *Expiry) due(now time.Time) bool {
	const day = 24 * time.Hour
	left := e.NotAfter.Sub(now)
	if e.Own {
		return left < 365*day
	}
	return left < min(14*day, e.NotAfter.Sub(e.NotBefore)/10) && (!e.Spare || left > -14*day)
}

func (l *credentials) expiries(f *Files) (all []Expiry) {
	if l.issuer != nil {
		all = append(all, Expiry{Certificate: l.issuer.authority.cert, Place: f.authorityDir(), Own: true})
	}
	for path, pair := range map[string]*tls.Certificate{f.Cert: l.cert, cmp.Or(f.ClientCert, f.Cert): l.clientCert} {
		for _, c := range ChainOf(pair) {
			all = append(all, Expiry{Certificate: c, Place: path})
		}
	}
	presented := all
	for _, c := range l.trusted {
		later := func(o *x509.Certificate) bool { return o.NotAfter.After(c.NotAfter) }
		renews := func(o *x509.Certificate) bool {
			return later(o) && bytes.Equal(o.RawSubjectPublicKeyInfo, c.RawSubjectPublicKeyInfo)
		}
		signed := func(e Expiry) bool { return bytes.Equal(e.RawIssuer, c.RawSubject) && e.CheckSignatureFrom(c) == nil }
		if !slices.ContainsFunc(l.trusted, renews) {
			spare := slices.ContainsFunc(l.trusted, later) && !slices.ContainsFunc(presented, signed)
			all = append(all, Expiry{Certificate: c, Place: f.CA, Spare: spare})
		}
	}
	return all
}

// ChainOf returns the certificates of pair, which can be nil.
func ChainOf(pair *tls.Certificate) []*x509.Certificate {
	if pair == nil {
		return nil
	}
	chain, _ := x509.ParseCertificates(slices.Concat(pair.Certificate...)) // handshakes report an invalid chain
	return chain
}
