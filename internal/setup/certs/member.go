package certs

import (
	"crypto"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"time"
)

// MemberName is a name in every certificate that a member signs for itself. A client that verifies
// this name instead of the host name can connect to a member at any address. The top-level domain
// .internal is reserved for private use.
const MemberName = "member.concord.internal"

const (
	memberLifetime = 90 * 24 * time.Hour
	renewAfter     = 24 * time.Hour
	// hostsInterval is the time for which a member caches the list of its names and addresses.
	hostsInterval = time.Second
)

// Pin identifies an authority by the SHA-256 of its public key (RFC 7469, section 2.4).
type Pin [sha256.Size]byte

// PinOf returns the pin of a certificate.
func PinOf(cert *x509.Certificate) Pin { return sha256.Sum256(cert.RawSubjectPublicKeyInfo) }

// Keys contains the certificates and the private key of a certificate authority, in PEM format.
type Keys struct {
	// Authorities contains the trusted CA certificates. While the CA is being replaced, there is
	// more than one.
	Authorities string
	// Key is the private key of one of them.
	Key string
}

// NewKeys creates an authority in memory.
func NewKeys(name string, life time.Duration) (Keys, error) {
	a, err := newAuthority(name, life)
	if err != nil {
		return Keys{}, err
	}
	secret, err := x509.MarshalPKCS8PrivateKey(a.key)
	if err != nil {
		return Keys{}, fmt.Errorf("encode the private key: %w", err)
	}
	return Keys{Authorities: encodePEM("CERTIFICATE", a.der), Key: encodePEM("PRIVATE KEY", secret)}, nil
}

func encodePEM(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

// ReadKeys reads the files ca.pem and ca.key in dir. It drops everything except certificates from
// ca.pem, so that this content is safe to send to clients.
func ReadKeys(dir string) (keys Keys, err error) {
	if err := CheckSecretFile(filepath.Join(dir, authorityKey)); err != nil {
		return keys, err
	}
	key, err := readPEM(filepath.Join(dir, authorityKey))
	if err != nil {
		return keys, err
	}
	keys.Key = string(key)
	keys.Authorities, err = ReadCertificates(filepath.Join(dir, authorityCert))
	return keys, err
}

// ReadCertificates returns the certificates in a file in the PEM format, without keys and other
// content.
func ReadCertificates(path string) (text string, err error) {
	all, err := readCertificates(path)
	return EncodeAuthorities(all), err
}

func readCertificates(path string) ([]*x509.Certificate, error) {
	data, err := readPEM(path)
	if err != nil {
		return nil, err
	}
	all, err := ParseCertificates(string(data))
	if err != nil {
		return nil, fmt.Errorf("%s %w", path, err)
	}
	return all, nil
}

// ParseCertificates returns the certificates in a PEM text. Its error messages have no subject, so
// the caller must add one, as in "ca.pem " + "contains no certificate".
func ParseCertificates(text string) (all []*x509.Certificate, err error) {
	for block, rest := pem.Decode([]byte(text)); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue // for example a private key or a revocation list
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("contains an invalid certificate: %w", err)
		}
		all = append(all, cert)
	}
	if len(all) == 0 {
		return nil, errors.New("contains no certificate")
	}
	return all, nil
}

// Authority returns the authority in k.Authorities to which the private key k.Key belongs.
func (k Keys) Authority() (*Authority, error) {
	all, err := ParseCertificates(k.Authorities)
	if err != nil {
		return nil, fmt.Errorf("%s %w", authorityCert, err)
	}
	for _, cert := range all {
		var pair tls.Certificate
		pair, err = tls.X509KeyPair([]byte(encodePEM("CERTIFICATE", cert.Raw)), []byte(k.Key))
		if key, ok := pair.PrivateKey.(crypto.Signer); err == nil && ok && cert.IsCA {
			return &Authority{cert: cert, der: cert.Raw, key: key, all: all}, nil
		}
	}
	if err != nil {
		return nil, fmt.Errorf("%s is not the key of an authority in %s: %w", authorityKey, authorityCert, err)
	}
	return nil, fmt.Errorf("%s is not the key of an authority in %s", authorityKey, authorityCert)
}

// Pin returns the pin of the authority.
func (a *Authority) Pin() Pin { return PinOf(a.cert) }

// Expires returns the end of the validity of the authority.
func (a *Authority) Expires() time.Time { return a.cert.NotAfter }

// CheckHost returns an error if a certificate cannot contain host.
func CheckHost(host string) error { return addHosts(new(x509.Certificate), []string{host}) }

// issuer signs the certificate of this member, and keeps it in memory. It is safe for concurrent
// use.
type issuer struct {
	authority *Authority
	hosts     func() []string
	log       *slog.Logger

	mu              sync.Mutex
	cert            *tls.Certificate
	names           []string
	issued, checked time.Time // wall clock
	logged          time.Time // of the last message of logExpiry
}

func (f *Files) authorityDir() string {
	if f.CurrentAuthority != nil {
		return f.CurrentAuthority()
	}
	return f.Authority
}

func (f *Files) loadIssuer(log *slog.Logger) (*issuer, error) {
	keys, err := ReadKeys(f.authorityDir())
	if err != nil {
		return nil, fmt.Errorf("load the authority: %w", err)
	}
	i := &issuer{hosts: f.Hosts, log: log}
	if i.authority, err = keys.Authority(); err != nil {
		return nil, fmt.Errorf("load the authority in %s: %w", f.authorityDir(), err)
	}
	if f.RequireClient {
		own, _ := ParseCertificates(keys.Authorities) // cannot fail: keys.Authority has parsed the same text
		trusted, err := readCertificates(f.CA)
		if err != nil {
			return nil, fmt.Errorf("load certificate authorities: %w", err)
		}
		for _, cert := range trusted {
			if slices.ContainsFunc(own, func(o *x509.Certificate) bool { return PinOf(o) == PinOf(cert) }) {
				return nil, fmt.Errorf("%s contains the authority in %s, with which every member could create a certificate for any user; "+
					"remove tls-client-ca, or use another authority for clients", f.CA, f.Authority)
			}
		}
	}
	_, err = i.certificate(time.Now())
	return i, err
}

// certificate returns the certificate for a handshake at the time now. It signs a new one if the
// current one is a day old, if the clock was set back, or if the names of the member have changed.
func (i *issuer) certificate(now time.Time) (*tls.Certificate, error) {
	now = now.Round(0) // the monotonic clock ignores a suspended machine and a corrected clock
	i.logExpiry(now)
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.cert != nil && now.Sub(i.checked).Abs() < hostsInterval {
		return i.cert, nil
	}
	names := append(i.hosts(), MemberName)
	slices.Sort(names)
	names = slices.Compact(names)
	if i.cert == nil || now.Before(i.issued) || now.Sub(i.issued) >= renewAfter || !slices.Equal(names, i.names) {
		cert, err := i.authority.signMember(names, now)
		if err != nil {
			return nil, err
		}
		i.cert, i.names, i.issued = cert, names, now
	}
	i.checked = now
	return i.cert, nil
}

// signMember returns a server certificate with a new key. If the authority has expired, signMember
// returns an expired certificate instead of an error. The member must still start, because the
// other members need its vote.
func (a *Authority) signMember(hosts []string, now time.Time) (*tls.Certificate, error) {
	key, err := newKey()
	if err != nil {
		return nil, err
	}
	template, err := newTemplate(MemberName, memberLifetime)
	if err != nil {
		return nil, err
	}
	template.NotBefore, template.NotAfter = now.Add(-clockSkew), now.Add(memberLifetime)
	if ends := a.cert.NotAfter; template.NotAfter.After(ends) {
		template.NotAfter = ends
		if template.NotBefore.After(ends) {
			template.NotBefore = ends
		}
	}
	template.KeyUsage, template.ExtKeyUsage = x509.KeyUsageDigitalSignature, []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
	if err := addHosts(template, hosts); err != nil {
		return nil, err
	}
	a.announce(template)
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, key.Public(), a.key)
	if err != nil {
		return nil, fmt.Errorf("sign the certificate of this member: %w", err)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("sign the certificate of this member: %w", err)
	}
	// Include the CA certificates in the chain, because a client that knows only the hash of the
	// CA's public key (the pin) needs them to verify the chain.
	chain := [][]byte{der}
	for _, cert := range a.Certificates() {
		chain = append(chain, cert.Raw)
	}
	return &tls.Certificate{Certificate: chain, PrivateKey: key, Leaf: leaf}, nil
}

// ErrOtherAuthority means that the server's certificate was not issued by the expected (pinned)
// certificate authority.
var ErrOtherAuthority = errors.New("the server has no certificate of the expected authority")

// Verify checks that chain[0] is a member certificate from the certificate authority that p
// identifies. It is not enough that this authority appears in the chain, because a server can
// append any certificate. So Verify checks the signature, with this authority as the only root.
func (p Pin) Verify(chain []*x509.Certificate) error {
	at := slices.IndexFunc(chain, func(c *x509.Certificate) bool { return PinOf(c) == p })
	if at < 0 {
		return ErrOtherAuthority
	}
	roots := x509.NewCertPool()
	roots.AddCert(chain[at])
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, DNSName: MemberName})
	if invalid := (x509.CertificateInvalidError{}); errors.As(err, &invalid) && invalid.Reason == x509.Expired {
		return fmt.Errorf("the clock of this machine or of the member is wrong, or the authority has expired: %w", err)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrOtherAuthority, err)
	}
	return nil
}

// Client returns a TLS client configuration that accepts only members whose certificate comes from
// the CA that p identifies.
func (p Pin) Client() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, ServerName: MemberName,
		InsecureSkipVerify: true, // VerifyConnection replaces the check against the system's authorities
		VerifyConnection:   func(state tls.ConnectionState) error { return p.Verify(state.PeerCertificates) },
	}
}
