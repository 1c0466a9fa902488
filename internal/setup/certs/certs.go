// Package certs creates TLS configurations from certificate files and issues certificates. The
// files may be replaced at any time: each handshake checks for changes. If new files are invalid or
// not readable, the last valid ones remain in use, and the error is logged once.
package certs

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"
	"weak"

	"github.com/concord-kv/concord/internal/diagnosis/logged"
	"github.com/concord-kv/concord/internal/sys/resolver"
	"github.com/concord-kv/concord/internal/text/textfile"
)

// Files are the certificate files and TLS settings of a process. All files have the PEM format.
// Empty names and zero fields mean that a setting is not used.
type Files struct {
	// Cert and Key are the files of the certificate that this process presents to its clients. If
	// ClientCert and ClientKey are empty, the process also presents this certificate when it
	// connects to other servers.
	Cert, Key             string
	ClientCert, ClientKey string
	// Authority is a directory with ca.pem and ca.key. If it is set, the server issues and renews
	// its own certificate instead of using Cert and Key. Hosts must return the host names and
	// addresses for that certificate, in a new slice.
	Authority string
	Hosts     func() []string
	// CurrentAuthority, if not nil, returns the directory with the current ca.pem and ca.key. That
	// directory is used instead of the one in the field Authority.
	CurrentAuthority func() string
	// CA is a file with the trusted certificate authorities; default: those of the system.
	CA string
	// CRL is a file with revocation lists of any number of authorities, as PEM or DER.
	CRL string
	// RequireClient requires clients to present a certificate that an authority in CA has signed.
	RequireClient bool
	// AllowedCNs and AllowedNames restrict clients to certificates with one of these common names
	// or subject alternative names.
	AllowedCNs, AllowedNames []string
	// MatchAddress requires that the address of a client matches the subject alternative names of
	// its certificate, if the certificate has any.
	MatchAddress bool
	// TrustServer disables the verification of server certificates. It is for self-signed
	// certificates.
	TrustServer bool
	// MinVersion defaults to TLS 1.2, MaxVersion to the newest version. Suites are the cipher
	// suites for TLS 1.2; default: defaultSuites.
	MinVersion, MaxVersion uint16
	Suites                 []uint16
}

// defaultSuites are the TLS 1.2 cipher suites that RFC 9325, section 4.2, recommends, and ChaCha20
// for machines without AES instructions.
var defaultSuites = []uint16{
	tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
	tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
	tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
}

// credentials contains the content of all certificate files. It is replaced as a whole.
type credentials struct {
	cert, clientCert *tls.Certificate
	issuer           *issuer             // replaces cert; nil without Files.Authority
	roots            *x509.CertPool      // nil means the system's authorities
	trusted          []*x509.Certificate // the content of roots
	revoked          map[revokedKey]bool
}

// Source provides TLS configurations that use the new certificates when the certificate files
// change. All methods may be called concurrently.
type Source struct {
	// Set by Open, then read only.
	files Files
	log   *slog.Logger
	// addrsOfName and namesOfAddr serve [Files.MatchAddress].
	addrsOfName, namesOfAddr *resolver.Resolver

	mu        sync.Mutex
	versions  map[string]fileVersion // file versions at the last load
	current   *credentials
	lastError string // error of the last load; empty if it succeeded
}

// fileVersion contains properties of a file that change when the file is modified or replaced.
type fileVersion struct {
	changed time.Time
	size    int64
	inode   os.FileInfo
}

// Open loads the files and returns an error if a file is invalid. log receives errors of later
// reloads; nil disables logging.
func Open(files Files, log *slog.Logger) (*Source, error) {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	if (files.Cert == "") != (files.Key == "") || (files.ClientCert == "") != (files.ClientKey == "") {
		return nil, errors.New("certificate and key must be set together; specify both files, or neither")
	}
	s := &Source{
		files: files, log: log, versions: files.versions(),
		addrsOfName: resolver.New(nil), namesOfAddr: resolver.New(net.DefaultResolver.LookupAddr),
	}
	good, err := files.load(log)
	if err != nil {
		return nil, err
	}
	s.current = good
	return s, nil
}

func (f *Files) paths() []string {
	all := []string{f.Cert, f.Key, f.ClientCert, f.ClientKey, f.CA, f.CRL}
	if f.Authority != "" {
		all = append(all, filepath.Join(f.authorityDir(), authorityCert), filepath.Join(f.authorityDir(), authorityKey))
	}
	return all
}

func (f *Files) versions() map[string]fileVersion {
	m := map[string]fileVersion{}
	for _, path := range f.paths() {
		if path == "" {
			continue
		}
		if info, err := os.Stat(path); err == nil {
			m[path] = fileVersion{info.ModTime(), info.Size(), info}
		}
	}
	return m
}

func equalVersions(a, b map[string]fileVersion) bool {
	if len(a) != len(b) {
		return false
	}
	for path, x := range a {
		y, ok := b[path]
		if !ok || !x.changed.Equal(y.changed) || x.size != y.size || !os.SameFile(x.inode, y.inode) {
			return false
		}
	}
	return true
}

// reload returns the current certificates. If a file has changed, all files are loaded again first.
func (s *Source) reload() *credentials {
	s.mu.Lock()
	defer s.mu.Unlock()
	versions := s.files.versions()
	if equalVersions(versions, s.versions) {
		return s.current
	}
	loaded, err := s.files.load(s.log)
	if err != nil {
		// Remember the versions of invalid files, so that they are not loaded again until they
		// change. Do not do this after a read error, which may be temporary.
		s.versions = nil
		if readErr := (*fs.PathError)(nil); !errors.As(err, &readErr) {
			s.versions = versions
		}
		if err.Error() != s.lastError {
			s.log.Error(logged.CertsInvalid,
				"cert", cmp.Or(s.files.Cert, s.files.Authority), "error", err)
		}
		s.lastError = err.Error()
		return s.current
	}
	s.versions, s.lastError = versions, ""
	s.current = loaded
	s.log.Info(logged.CertsReloaded, "cert", cmp.Or(s.files.Cert, s.files.Authority), "ca", s.files.CA)
	return loaded
}

// load reads and checks all certificate files.
func (f *Files) load(log *slog.Logger) (*credentials, error) {
	l := new(credentials)
	var err error
	if f.Authority != "" {
		if l.issuer, err = f.loadIssuer(log); err != nil {
			return nil, err
		}
	}
	if l.cert, err = loadPair(f.Cert, f.Key); err != nil {
		return nil, err
	}
	if l.clientCert, err = loadPair(f.ClientCert, f.ClientKey); err != nil {
		return nil, err
	}
	if l.clientCert == nil {
		l.clientCert = l.cert
	}
	if l.roots, l.trusted, err = loadAuthorities(f.CA); err != nil {
		return nil, err
	}
	l.revoked, err = loadRevoked(f.CRL)
	return l, err
}

func (l *credentials) serverCertificate() (*tls.Certificate, error) {
	if l.issuer != nil {
		return l.issuer.certificate(time.Now())
	}
	return l.cert, nil
}

func loadPair(cert, key string) (*tls.Certificate, error) {
	if cert == "" {
		return nil, nil
	}
	return readPair(os.ReadFile, cert, key)
}

func readPair(read func(path string) ([]byte, error), cert, key string) (*tls.Certificate, error) {
	certPEM, err := read(cert)
	if err != nil {
		return nil, fmt.Errorf("load certificate: %w", err)
	}
	keyPEM, err := read(key)
	if err != nil {
		return nil, fmt.Errorf("load the key of certificate %s: %w", cert, err)
	}
	pair, err := tls.X509KeyPair([]byte(textfile.Decode(certPEM)), []byte(textfile.Decode(keyPEM)))
	if err != nil {
		return nil, fmt.Errorf("load certificate %s with key %s: %w", cert, key, err)
	}
	return &pair, nil
}

func readPEM(path string) ([]byte, error) {
	data, err := os.ReadFile(path)
	return []byte(textfile.Decode(data)), err
}

// Authorities reads trusted certificates from a file. An empty path returns nil, which means the
// system's authorities.
func Authorities(path string) (*x509.CertPool, error) {
	pool, _, err := loadAuthorities(path)
	return pool, err
}

func loadAuthorities(path string) (*x509.CertPool, []*x509.Certificate, error) {
	if path == "" {
		return nil, nil, nil
	}
	all, err := readCertificates(path)
	if err != nil {
		return nil, nil, fmt.Errorf("load certificate authorities: %w", err)
	}
	pool := x509.NewCertPool()
	for _, cert := range all {
		pool.AddCert(cert)
	}
	return pool, all, nil
}

func (f *Files) base() *tls.Config {
	cfg := &tls.Config{MinVersion: f.MinVersion, MaxVersion: f.MaxVersion, CipherSuites: f.Suites}
	if cfg.MinVersion == 0 {
		cfg.MinVersion = tls.VersionTLS12
	}
	if len(cfg.CipherSuites) == 0 {
		cfg.CipherSuites = defaultSuites
	}
	return cfg
}

var errNoCertificate = errors.New("TLS requires a certificate and its key: specify both files")

// Server returns the TLS configuration of a server, which follows changes of the files. protocols
// are the ALPN protocols.
func (s *Source) Server(protocols ...string) (*tls.Config, error) {
	if s.files.Cert == "" && s.files.Authority == "" {
		return nil, errNoCertificate
	}
	served.Store(weak.Make(s), nil)
	cfg := s.files.base()
	cfg.NextProtos = protocols
	// GetCertificate is set only so that the metrics can read the certificate. TLS handshakes use
	// GetConfigForClient instead.
	cfg.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return s.reload().serverCertificate() }
	cfg.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		return s.handshakeConfig(hello, protocols)
	}
	return cfg, nil
}

func (s *Source) handshakeConfig(hello *tls.ClientHelloInfo, protocols []string) (*tls.Config, error) {
	current := s.reload()
	cert, err := current.serverCertificate()
	if err != nil {
		return nil, err
	}
	cfg := s.files.base()
	cfg.NextProtos = protocols
	cfg.Certificates = []tls.Certificate{*cert}
	if !s.files.RequireClient {
		return cfg, nil
	}
	cfg.ClientAuth, cfg.ClientCAs = tls.RequireAndVerifyClientCert, current.roots
	// Disable session tickets, because a client could use one to connect again after its
	// certificate was revoked.
	cfg.SessionTicketsDisabled = true
	remote := hello.Conn.RemoteAddr()
	ctx := hello.Context()
	cfg.VerifyConnection = func(state tls.ConnectionState) error {
		if err := s.verifyClient(ctx, current, state, remote); err != nil {
			return rejectedClient{error: err, leaf: state.PeerCertificates[0]}
		}
		return nil
	}
	return cfg, nil
}

// Client returns a TLS configuration for outbound connections with the current certificates. It
// does not follow later changes of the files, so call Client again for new connections. The caller
// sets ServerName.
func (s *Source) Client() *tls.Config {
	current := s.reload()
	cfg := s.files.base()
	cfg.RootCAs = current.roots
	// Send the certificate even if the server's list of accepted authorities does not contain its
	// issuer, as curl and etcd do.
	cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		if current.clientCert == nil {
			return new(tls.Certificate), nil
		}
		return current.clientCert, nil
	}
	if s.files.TrustServer {
		cfg.InsecureSkipVerify = true
	}
	cfg.VerifyConnection = func(state tls.ConnectionState) error {
		return current.checkRevoked(state.PeerCertificates)
	}
	return cfg
}
