package certs

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"math/big"
	"net"
	"net/mail"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// Default lifetimes of certificates. An authority should outlive the machines, while other
// certificates should be renewed regularly. Apple devices reject server certificates that are valid
// for more than 825 days ("Requirements for trusted certificates in iOS 13").
const (
	AuthorityLifetime   = 10 * 365 * 24 * time.Hour
	CertificateLifetime = 365 * 24 * time.Hour
)

// clockSkew is how far a new certificate is backdated, so that machines whose clocks are behind
// accept it.
const clockSkew = time.Hour

// earliestDate is a time before the first release. A clock that shows less is certainly wrong.
var earliestDate = time.Date(2025, time.January, 1, 0, 0, 0, 0, time.UTC)

// authorityValidity returns the validity of a new authority. It begins in 1970, and its lifetime
// counts from earliestDate at the earliest. An authority that is created under a wrong clock would
// otherwise lock out all clients as soon as the clock is corrected.
func authorityValidity(life time.Duration) (notBefore, notAfter time.Time) {
	now := time.Now()
	if now.Before(earliestDate) {
		now = earliestDate
	}
	return time.Unix(0, 0), now.Add(life)
}

// maxCommonName is the maximum size of a common name (RFC 5280, appendix A.1, ub-common-name).
const maxCommonName = 64

// File names of an authority.
const (
	authorityCert = "ca.pem"
	authorityKey  = "ca.key"
)

// Authority is a certificate authority. [NewAuthority] creates one, [OpenAuthority] loads one. Its
// keys are ECDSA P-256, which all clients support.
type Authority struct {
	cert *x509.Certificate
	der  []byte
	key  crypto.Signer
	all  []*x509.Certificate // the content of ca.pem; only [Keys.Authority] sets it
}

// NewAuthority creates a certificate authority, and saves it in dir as ca.pem and ca.key. It
// creates dir if needed. It never overwrites these files: if either exists, the error wraps
// [fs.ErrExist].
func NewAuthority(dir, name string, life time.Duration) (*Authority, error) {
	a, err := newAuthority(name, life)
	if err != nil {
		return nil, err
	}
	return a, writeNewPair(filepath.Join(dir, authorityCert), filepath.Join(dir, authorityKey), a.der, a.key)
}

func newAuthority(name string, life time.Duration) (*Authority, error) {
	key, err := newKey()
	if err != nil {
		return nil, err
	}
	template, err := newTemplate(name, life)
	if err != nil {
		return nil, err
	}
	template.NotBefore, template.NotAfter = authorityValidity(life)
	template.IsCA, template.MaxPathLenZero = true, true
	template.KeyUsage = x509.KeyUsageCertSign | x509.KeyUsageCRLSign
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, fmt.Errorf("cannot create a certificate authority: %w", err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("cannot create a certificate authority: %w", err)
	}
	return &Authority{cert: cert, der: der, key: key}, nil
}

// OpenAuthority loads the authority from the files ca.pem and ca.key in dir.
func OpenAuthority(dir string) (*Authority, error) {
	path, keyPath := filepath.Join(dir, authorityCert), filepath.Join(dir, authorityKey)
	if err := CheckSecretFile(keyPath); err != nil {
		return nil, err
	}
	pair, err := loadPair(path, keyPath)
	if err != nil {
		return nil, err
	}
	key, ok := pair.PrivateKey.(crypto.Signer)
	if !ok || !pair.Leaf.IsCA {
		return nil, fmt.Errorf("%s is not the certificate of an authority", path)
	}
	return &Authority{cert: pair.Leaf, der: pair.Certificate[0], key: key}, nil
}

// Certificate describes a certificate to issue.
type Certificate struct {
	// Name is the common name. For client certificates it is the user name.
	Name string
	// Hosts are the host names and IP addresses of a server. Client certificates need none.
	Hosts []string
	// Server and Client are the allowed uses of the certificate. At least one is required.
	Server, Client bool
	// Lifetime is the validity period; 0 means [CertificateLifetime]. A certificate never outlives
	// its authority.
	Lifetime time.Duration
}

// Issue creates a key and a certificate and writes them to the files key and cert. If a file
// exists, it is not changed, and the error wraps [fs.ErrExist].
func (a *Authority) Issue(cert, key string, c Certificate) error {
	private, err := newKey()
	if err != nil {
		return err
	}
	der, err := a.sign(private.Public(), c)
	if err != nil {
		return err
	}
	return writeNewPair(cert, key, der, private)
}

// Renew atomically replaces a certificate file, and returns the new expiration time. The new
// certificate keeps the private key, the names and the key usages. The variadic arguments add host
// names. A lifetime of 0 means [CertificateLifetime].
func (a *Authority) Renew(cert, key string, life time.Duration, more ...string) (time.Time, error) {
	if err := CheckSecretFile(key); err != nil {
		return time.Time{}, err
	}
	old, err := loadPair(cert, key)
	if err != nil {
		return time.Time{}, fmt.Errorf("renew %s: %w", cert, err)
	}
	private, ok := old.PrivateKey.(crypto.Signer)
	if !ok || old.Leaf.IsCA {
		return time.Time{}, fmt.Errorf("cannot renew %s: the file is not a certificate issued by an authority", cert)
	}
	c := Certificate{Name: old.Leaf.Subject.CommonName, Hosts: old.Leaf.DNSNames, Lifetime: life}
	for _, ip := range old.Leaf.IPAddresses {
		c.Hosts = append(c.Hosts, ip.String())
	}
	for _, host := range more {
		if !slices.Contains(c.Hosts, host) {
			c.Hosts = append(c.Hosts, host)
		}
	}
	for _, use := range old.Leaf.ExtKeyUsage {
		c.Server = c.Server || use == x509.ExtKeyUsageServerAuth
		c.Client = c.Client || use == x509.ExtKeyUsageClientAuth
	}
	der, err := a.sign(private.Public(), c)
	if err != nil {
		return time.Time{}, err
	}
	if err := writePEM(cert, "CERTIFICATE", der); err != nil {
		return time.Time{}, fmt.Errorf("renew %s: %w", cert, err)
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return time.Time{}, fmt.Errorf("renew %s: %w", cert, err)
	}
	return leaf.NotAfter, nil
}

func (a *Authority) sign(public crypto.PublicKey, c Certificate) ([]byte, error) {
	if c.Name == a.cert.Subject.CommonName {
		// With the same name as its CA, the certificate would look self-signed to OpenSSL.
		return nil, fmt.Errorf("invalid certificate name %q: the authority has the same name; choose another one", c.Name)
	}
	life := c.Lifetime
	if life == 0 {
		life = CertificateLifetime
	}
	template, err := newTemplate(c.Name, life)
	if err != nil {
		return nil, err
	}
	if template.NotAfter.After(a.cert.NotAfter) {
		template.NotAfter = a.cert.NotAfter
	}
	if !template.NotAfter.After(time.Now()) {
		return nil, fmt.Errorf("the certificate authority %q expired at %s; create a new one",
			a.cert.Subject.CommonName, a.cert.NotAfter.Format(time.DateTime))
	}
	template.KeyUsage = x509.KeyUsageDigitalSignature
	if c.Server {
		template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	}
	if c.Client {
		template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageClientAuth)
	}
	if err := addHosts(template, c.Hosts); err != nil {
		return nil, err
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, public, a.key)
	if err != nil {
		return nil, fmt.Errorf("sign the certificate of %q: %w", c.Name, err)
	}
	return der, nil
}

func addHosts(template *x509.Certificate, hosts []string) error {
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
			continue
		}
		name := strings.TrimPrefix(host, "*.")
		if strings.ContainsFunc(name, func(r rune) bool { return r >= utf8.RuneSelf }) {
			return fmt.Errorf("invalid host %q: must contain only ASCII characters; write an international name in its form with xn--", host)
		}
		if _, err := mail.ParseAddress("x@" + name); err != nil || strings.ContainsAny(name, ":/[]()*, ") {
			return fmt.Errorf("invalid host %q: must be a host name or an IP address", host)
		}
		template.DNSNames = append(template.DNSNames, host)
	}
	return nil
}

func newKey() (*ecdsa.PrivateKey, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("create a private key: %w", err)
	}
	return key, nil
}

// newTemplate returns the common fields of a new certificate. The caller sets the allowed uses.
func newTemplate(name string, life time.Duration) (*x509.Certificate, error) {
	if name == "" || len(name) > maxCommonName || !utf8.ValidString(name) ||
		strings.ContainsFunc(name, func(r rune) bool { return r < ' ' || r == 0x7f }) {
		return nil, fmt.Errorf("invalid certificate name %q: must be 1 to %d bytes of printable text", name, maxCommonName)
	}
	serial, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		return nil, fmt.Errorf("create a certificate: %w", err)
	}
	now := time.Now()
	return &x509.Certificate{
		SerialNumber: serial.Add(serial, big.NewInt(1)), Subject: pkix.Name{CommonName: name},
		NotBefore: now.Add(-clockSkew), NotAfter: now.Add(life), BasicConstraintsValid: true,
	}, nil
}

// writeNewPair creates the files of a certificate and its key. The key is written first, so if the
// certificate exists, both files are complete.
func writeNewPair(cert, key string, der []byte, private crypto.Signer) error {
	secret, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		return fmt.Errorf("encode the private key: %w", err)
	}
	if err := os.MkdirAll(filepath.Dir(cert), 0o700); err != nil {
		return err
	}
	if _, err := os.Lstat(cert); err == nil {
		return &fs.PathError{Op: "make", Path: cert, Err: fs.ErrExist}
	}
	if err := CreateFile(key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}), 0o600); err != nil {
		return err
	}
	err = CreateFile(cert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o644)
	if err != nil {
		_ = os.Remove(key) // it would block the next attempt
	}
	return err
}

// CreateFile writes data to a new file and syncs the file to disk. It never changes an existing
// file: it then returns an error that wraps [fs.ErrExist]. The file has exactly the permissions in
// mode; the umask of the process is ignored.
func CreateFile(path string, data []byte, mode fs.FileMode) (err error) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			_ = os.Remove(path) // an incomplete file would block the next attempt
		}
	}()
	_, err = f.Write(data)
	if err = errors.Join(err, f.Chmod(mode), f.Sync(), f.Close()); err != nil {
		return err
	}
	return vfs.OS().SyncDir(filepath.Dir(path))
}

// ExposedError reports that other users can read or change a secret file.
type ExposedError struct {
	Path string
	Mode fs.FileMode
}

// Error names the file and the next step.
func (e *ExposedError) Error() string {
	return fmt.Sprintf("other users can access %s (mode %04o); run 'chmod 600 %[1]s', and replace the secret if another user may have read it",
		e.Path, e.Mode.Perm())
}

// CheckSecretFile returns an [ExposedError] if other users can read or change the file at path.
// This is the same rule as in ssh, with one exception: if root owns the file, its group may read
// it, because orchestrators provide secrets in this way. Pipes and other special files are not
// checked.
func CheckSecretFile(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	mode := info.Mode()
	if !mode.IsRegular() || mode.Perm()&0o077 == 0 || runtime.GOOS == "windows" { // Windows has no such modes
		return nil
	}
	forbidden := fs.FileMode(0o037)
	if os.Getenv("KUBERNETES_SERVICE_HOST") != "" { // a secret has the mode 0644 by default, and only its pod sees it
		forbidden = 0o033
	}
	if user, _, ok := vfs.Owner(info); ok && user == 0 && mode.Perm()&forbidden == 0 {
		return nil
	}
	return &ExposedError{Path: path, Mode: mode}
}
