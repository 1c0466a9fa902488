package cmdutil

import (
	"crypto/tls"
	"os"

	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/sys/envvar"
)

type clientTLS struct{ ca, cert, key, serverName string }

type tlsFlag struct {
	to               *string
	name, env, usage string
}

func (c *clientTLS) flags() []tlsFlag {
	return []tlsFlag{
		{
			&c.ca, "tls-ca", envvar.ClientTLSCA,
			"CA certificates to verify the members (default: those of the system); endpoints without a scheme then use https",
		},
		{&c.cert, "tls-cert", envvar.ClientTLSCert, "client certificate"},
		{&c.key, "tls-key", envvar.ClientTLSKey, "private key of --tls-cert"},
		{
			&c.serverName, "tls-server-name", envvar.ClientTLSServerName,
			"expected name in the certificates of the members (default: the host name of the endpoint)",
		},
	}
}

func (c *clientTLS) addFlags(flags *pflag.FlagSet) {
	for _, f := range c.flags() {
		flags.StringVar(f.to, f.name, os.Getenv(f.env), f.usage+" ("+f.env+")")
		flagvalue.OnEmpty(flags, flagvalue.Warn, f.name) // an empty flag overrides the environment variable
	}
}

// apply sets the TLS configuration of cfg.
func (c *clientTLS) apply(cfg *client.Config) error {
	if *c == (clientTLS{}) {
		return nil
	}
	if (c.cert == "") != (c.key == "") {
		return usererr.Usagef("--tls-cert and --tls-key must be specified together")
	}
	source, err := certs.Open(certs.Files{Cert: c.cert, Key: c.key, CA: c.ca}, nil)
	if err != nil {
		return err
	}
	cfg.LoadTLS = func() *tls.Config {
		t := source.Client()
		t.ServerName = c.serverName
		return t
	}
	return nil
}
