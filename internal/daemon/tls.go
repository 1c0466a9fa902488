package daemon

import (
	"crypto/tls"
	"log/slog"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/setup/rotation"
)

type tlsSettings struct {
	Cert     string `set:"tls-cert" usage:"server certificate for clients (PEM); clients must then use TLS"`
	Key      string `set:"tls-key" usage:"private key of --tls-cert; changes of certificate files are loaded automatically"`
	ClientCA string `set:"tls-client-ca" usage:"CA certificates for client certificates; clients must then have a certificate"`
	PeerCert string `set:"peer-tls-cert" usage:"certificate for connections between members; all members must then use TLS"`
	PeerKey  string `set:"peer-tls-key" usage:"private key of --peer-tls-cert"`
	PeerCA   string `set:"peer-tls-ca" usage:"CA certificates for the certificates of members"`

	Authority string   `set:"tls-authority" usage:"directory with ca.pem and ca.key; the member signs and renews its own certificate for clients, instead of --tls-cert"`
	Hosts     []string `set:"tls-hosts" usage:"additional host names and IP addresses for the certificate of --tls-authority"`

	PublicCert string `set:"tls-public-cert" usage:"with --tls-authority: additional certificate (PEM) for clients that request one of its names, such as browsers"`
	PublicKey  string `set:"tls-public-key" usage:"private key of --tls-public-cert"`

	MinVersion string `set:"tls-min-version" usage:"minimum TLS version of clients: 1.3, or 1.2, which permits only cipher suites with forward secrecy"`

	keys *rotation.Files // nil unless 'concord init --start' or 'concord join' has set up the machine
}

var minVersions = map[string]uint16{"1.2": tls.VersionTLS12, "1.3": tls.VersionTLS13}

// check returns an error for contradictory TLS settings. hasPeers is true if other members are
// configured.
func (s *tlsSettings) check(hasPeers bool) error {
	switch {
	case minVersions[s.MinVersion] == 0:
		return usererr.Usagef("invalid value %q for --tls-min-version: must be 1.3 or 1.2", s.MinVersion)
	case (s.Cert == "") != (s.Key == ""):
		return usererr.Usagef("--tls-cert and --tls-key must be specified together")
	case s.Authority != "" && s.Cert != "":
		return usererr.Usagef("--tls-authority and --tls-cert cannot be combined")
	case len(s.Hosts) > 0 && s.Authority == "":
		return usererr.Usagef("--tls-hosts requires --tls-authority")
	case (s.PublicCert == "") != (s.PublicKey == ""):
		return usererr.Usagef("--tls-public-cert and --tls-public-key must be specified together")
	case s.PublicCert != "" && s.Authority == "":
		return usererr.Usagef("--tls-public-cert requires --tls-authority; for a single certificate, use --tls-cert")
	case s.ClientCA != "" && !s.enabled():
		return usererr.Usagef("--tls-client-ca requires --tls-cert and --tls-key")
	case (s.PeerCert == "") != (s.PeerKey == "") || (s.PeerCert == "") != (s.PeerCA == ""):
		return usererr.Usagef("--peer-tls-cert, --peer-tls-key and --peer-tls-ca must be specified together")
	case s.PeerCert != "" && !hasPeers:
		return usererr.Usagef("--peer-tls-cert requires --peers or --cluster")
	}
	for _, host := range s.Hosts {
		if err := certs.CheckHost(host); err != nil {
			return usererr.Usagef("--tls-hosts: %w", err)
		}
	}
	return nil
}

// enabled reports whether clients use TLS.
func (s *tlsSettings) enabled() bool { return s.Cert != "" || s.Authority != "" }

// server returns the TLS configuration for the client port, or nil if TLS is not configured. With
// --tls-authority, the member signs its own certificate, and hosts returns the names that this
// certificate must contain.
func (s *tlsSettings) server(log *slog.Logger, hosts func() []string) (*tls.Config, error) {
	if !s.enabled() {
		return nil, nil
	}
	source, err := certs.Open(certs.Files{
		Cert: s.Cert, Key: s.Key, CA: s.ClientCA, RequireClient: s.ClientCA != "", MinVersion: minVersions[s.MinVersion],
		Authority: s.Authority, CurrentAuthority: s.authorityDir, Hosts: hosts,
	}, log)
	if err != nil {
		return nil, err
	}
	cfg, err := source.Server("h2", "http/1.1")
	if err != nil || s.PublicCert == "" {
		return cfg, err
	}
	return certs.WithPublic(cfg, s.PublicCert, s.PublicKey, log)
}

// peers returns the option that enables TLS between members, or nil if TLS is not configured.
func (s *tlsSettings) peers(log *slog.Logger) ([]concord.Option, error) {
	if s.PeerCert == "" {
		return nil, nil
	}
	cfg, err := s.peerConfig(log)
	return []concord.Option{concord.PeerTLS(cfg.Server, cfg.Client)}, err
}

func (s *tlsSettings) peerConfig(log *slog.Logger) (member.TLSConfig, error) {
	if s.PeerCert == "" {
		return member.TLSConfig{}, nil
	}
	source, err := certs.Open(certs.Files{
		Cert: s.PeerCert, Key: s.PeerKey, CA: s.PeerCA, RequireClient: true, MinVersion: tls.VersionTLS13,
	}, log)
	if err != nil {
		return member.TLSConfig{}, err
	}
	cfg, err := source.Server()
	return member.TLSConfig{Server: cfg, Client: source.Client}, err
}
