package certs

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"sync"
	"time"
	"weak"

	"github.com/concord-kv/concord/internal/diagnosis/kinds"
	"github.com/concord-kv/concord/internal/diagnosis/sentence"
	"github.com/concord-kv/concord/kv"
)

// served contains each [Source] that a TLS server in this process uses, so that [Expiring] can
// check its certificates.
var served sync.Map // weak.Pointer[Source]

// Expiry describes a certificate that has expired, or will soon.
type Expiry struct {
	*x509.Certificate
	// Place tells the operator where to find the certificate, for example as a file path.
	Place string
	// These flags describe a CA certificate:
	//   - Own means that this member signs its own certificate with this CA.
	//   - Spare means that the CA is still trusted, but may no longer be in use.
	Own, Spare bool
}

// Expiring returns the certificates that have expired or will expire soon, sorted by expiry. It
// checks the certificate files that the servers in this process use. If there are none, as with an
// embedded server, it checks the given certificates instead. It also logs the expiry of a member's
// own authority, which a member without handshakes would not notice.
func Expiring(now time.Time, other ...*x509.Certificate) (all []Expiry) {
	for key := range served.Range {
		if s := key.(weak.Pointer[Source]).Value(); s == nil {
			served.Delete(key)
		} else {
			current := s.reload()
			all = append(all, current.expiries(&s.files)...)
			if current.issuer != nil {
				current.issuer.logExpiry(now)
			}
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

// due reports whether the certificate e expires soon enough to need a warning. For the cluster's
// own certificate authority, the warning starts a year before the expiry, because all clients need
// time to receive the new authority.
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

// ChainOf returns the parsed certificate chain of a key pair. It returns nil if pair is nil.
func ChainOf(pair *tls.Certificate) []*x509.Certificate {
	if pair == nil {
		return nil
	}
	chain, _ := x509.ParseCertificates(slices.Concat(pair.Certificate...)) // handshakes report an invalid chain
	return chain
}

// Finding returns the warning that 'concord doctor' shows for this certificate on the given member.
// Findings for different certificates have different identifiers, so that one does not hide
// another.
func (e *Expiry) Finding(member string, now time.Time) kv.Finding {
	kind, what, verb, next := kinds.Certificate, "certificate", "expires", "replace it; the member needs no restart"
	if e.IsCA {
		what = "certificate authority"
	}
	if now.After(e.NotAfter) {
		kind, verb = kinds.CertificateExpired, "has expired"
	}
	subject := fmt.Sprintf("%s:%s:%s", member, e.Place, e.Subject.CommonName)
	command := ""
	if e.Own {
		subject = e.Subject.CommonName
		next, command = authorityAdvice(now.After(e.NotAfter))
	} else if e.Spare {
		kind, next = kinds.Certificate, "replace the certificates that it has signed, and remove it from the file"
	}
	problem := fmt.Sprintf("a %s %s on %s: %q, which %s has in %s",
		what, verb, e.NotAfter.UTC().Format(time.RFC3339), e.Subject.CommonName, member, e.Place)
	f := kv.NewFinding(kind, subject, problem, next)
	f.Member = member
	f.Command = command
	return f
}

// authorityAdvice says how to replace the authority with which the members sign their certificates.
func authorityAdvice(expired bool) (next, command string) {
	const others = "with Helm, raise keys.version; otherwise see \"Replace the authority\" in 'concord manual reference/credentials'"
	if expired { // rotate-keys can no longer connect
		return "replace it, unless the clock is wrong: " + others, ""
	}
	return "replace it: " + others + "; if the cluster comes from 'concord init --start', rotate its keys", "concord cluster rotate-keys"
}

// logExpiry logs that the authority will soon expire, or has expired. It repeats a message daily.
func (i *issuer) logExpiry(now time.Time) {
	i.mu.Lock()
	defer i.mu.Unlock()
	e := Expiry{Certificate: i.authority.cert, Own: true}
	expired := now.After(e.NotAfter)
	isRepetition := now.Sub(i.logged).Abs() < 24*time.Hour && i.logged.After(e.NotAfter) == expired
	if !e.due(now) || isRepetition {
		return
	}
	i.logged = now
	if expired {
		i.log.Error("the certificate authority has expired, so clients reject this member", "expired", e.NotAfter,
			"next", sentence.Next(authorityAdvice(true)))
		return
	}
	i.log.Warn("the certificate authority expires within a year", "expires", e.NotAfter, "next", sentence.Next(authorityAdvice(false)))
}
