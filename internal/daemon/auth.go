package daemon

import (
	"errors"
	"log/slog"
	"net"

	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/server"
)

type authSettings struct {
	Token            string `set:"auth-token" usage:"format of login tokens: simple, or jwt with its options, for example jwt,sign-method=HS256,priv-key=FILE,ttl=5m (RS256, PS256 and ES256 also need pub-key); must be the same on all members"`
	RootTokenFile    string `set:"root-token-file" usage:"file with the root token, an access token with all permissions, for --env prod; if the cluster has never had the token, it is added (default: a token is created at the first start, in the file root.token of the data directory)"`
	IssuerSecretsDir string `set:"issuer-secrets-dir" usage:"directory with a file for each OpenID Connect issuer that needs a secret, named after the issuer: the client secret for browsers, or else a bearer token for its keys"`
}

func (s *authSettings) check(env string) error {
	if err := (server.AuthConfig{Token: s.Token}).Check(); err != nil {
		return usererr.Usagef("--auth-token: %w", err)
	}
	if s.RootTokenFile == "" {
		return nil
	}
	if env != "prod" {
		return usererr.Usagef("--root-token-file requires --env prod, not %s, where 'concord auth enable' enables authentication", env)
	}
	_, err := readRootToken(s.RootTokenFile)
	return err
}

func (s *Settings) prod() bool { return s.Env == "prod" }

func (s *Settings) logSecurityWarnings(log *slog.Logger) {
	host, _, _ := net.SplitHostPort(s.ClientAddr) // the address was checked
	open := !IsLoopback(host)
	switch {
	case s.Insecure && open && !s.TLS.enabled():
		log.Warn("INSECURE: clients connect without TLS because of --insecure; others in the network can read and change requests, "+
			"including passwords and tokens", "address", s.ClientAddr)
	case !s.prod() && open && s.TLS.ClientCA == "":
		log.Warn("OPEN: authentication is not required; every client that can connect to this address has all permissions until "+
			"authentication is enabled; --env prod always requires authentication", "address", s.ClientAddr)
	}
	if s.Cluster.secretExposed != nil {
		log.Warn("other users of this machine can read the cluster secret; with --env prod, the member would not start",
			"error", s.Cluster.secretExposed)
	}
	for _, path := range []string{s.TLS.Key, s.TLS.PeerKey, s.TLS.PublicKey} {
		if path == "" {
			continue
		}
		if exposed := (*certs.ExposedError)(nil); errors.As(certs.CheckSecretFile(path), &exposed) {
			log.Warn("other users of this machine can read the private key of a certificate", "error", exposed)
		}
	}
}
