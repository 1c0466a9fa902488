// Package tls contains the commands that create certificates and cluster secrets.
package tls

import (
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/text/duration"
)

type certificateOptions struct {
	dir      string
	hosts    []string
	lifetime time.Duration
	renew    bool
	peer     bool
}

// NewTLSCommand returns the command 'concord tls'.
func NewTLSCommand(std cmdutil.Streams) *cobra.Command {
	group := cmdutil.NewGroup("tls", "Create a certificate authority and certificates",
		"Create a certificate authority (ca.pem, ca.key), and certificates that it signs (NAME.pem,\n"+
			"NAME.key), in one directory. The keys are ECDSA P-256. Only their owner can read the key\n"+
			"files, and existing files are not overwritten.\n\n"+
			"With ca.key it is possible to create a certificate for any user. If members have\n"+
			"--tls-client-ca, do not store it on their hosts.",
		newTLSCACommand(std), newTLSServerCommand(std), newTLSClientCommand(std))
	group.Example = "  concord tls ca\n  concord tls server n1 --host n1.example.com --host 10.0.0.1\n  concord tls client alice\n" +
		"  concord tls client alice --renew"
	return group
}

func (o *certificateOptions) addFlags(cmd *cobra.Command, lifetime time.Duration) {
	cmd.Flags().StringVar(&o.dir, "dir", "tls", "directory of the authority and the certificates")
	flagvalue.WritesPath(cmd.Flags(), "dir")
	cmd.Flags().Var(duration.Flag(&o.lifetime, lifetime), "ttl", "validity of the certificate")
}

func newTLSCACommand(std cmdutil.Streams) *cobra.Command {
	var opts certificateOptions
	cmd := &cobra.Command{
		Use: "ca [NAME]", Short: "Create a certificate authority: ca.pem and ca.key", Args: cobra.MaximumNArgs(1),
		Example:     "  concord tls ca --dir tls",
		Annotations: cmdutil.Properties(cmdutil.SingleValue("dir")),
	}
	opts.addFlags(cmd, certs.AuthorityLifetime)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		name := "concord authority"
		if len(args) > 0 {
			name = args[0]
		}
		if opts.lifetime <= 0 {
			return usererr.Usagef("invalid value %v for --ttl: must be positive", opts.lifetime)
		}
		if _, err := certs.NewAuthority(opts.dir, name, opts.lifetime); err != nil {
			return err
		}
		_, err := fmt.Fprintf(std.Out, "%s created: %s, and the private key %s\n", name, filepath.Join(opts.dir, "ca.pem"),
			filepath.Join(opts.dir, "ca.key"))
		return err
	}
	return cmd
}

func newTLSServerCommand(std cmdutil.Streams) *cobra.Command {
	var opts certificateOptions
	cmd := &cobra.Command{
		Use: "server NAME", Short: "Create a certificate for one or more members", Args: cobra.ExactArgs(1),
		Long: "Create NAME.pem and NAME.key for --tls-cert and --tls-key of 'concord serve'. The\n" +
			"certificate is valid for the host names and addresses of --host, at which clients connect.\n" +
			"Without --host it is valid for NAME.\n\n" +
			"With --renew, an existing certificate is replaced by one with a new validity. Running\n" +
			"members load it automatically.",
		Example: "  concord tls server n1 --host n1.example.com --host 10.0.0.1\n  concord tls server n1 --renew\n" +
			"  concord tls server server --renew --dir prod --host n4.example.com   # files of 'concord init prod'",
		Annotations: cmdutil.Properties(cmdutil.SingleValue("dir")),
	}
	opts.addFlags(cmd, certs.CertificateLifetime)
	cmd.Flags().StringSliceVar(&opts.hosts, "host", nil, "host name or IP address of the member; can be repeated")
	cmd.Flags().BoolVar(&opts.renew, "renew", false, "renew the existing certificate, with the same key; --host adds names")
	cmd.Flags().BoolVar(&opts.peer, "peer", false, "create a certificate that can also be used for --peer-tls-cert")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		hosts := opts.hosts
		if len(hosts) == 0 {
			hosts = args
		}
		return issueCertificate(std, &opts, certs.Certificate{Name: args[0], Hosts: hosts, Server: true, Client: opts.peer})
	}
	return cmd
}

func newTLSClientCommand(std cmdutil.Streams) *cobra.Command {
	var opts certificateOptions
	cmd := &cobra.Command{
		Use: "client NAME", Short: "Create a client certificate for the user NAME", Args: cobra.ExactArgs(1),
		Long: "Create NAME.pem and NAME.key for --tls-cert and --tls-key of client commands. Members with\n" +
			"--tls-client-ca require a client certificate. If the client sends no token, they use NAME\n" +
			"as the user of its requests.",
		Example:     "  concord tls client alice\n  concord tls client alice --renew",
		Annotations: cmdutil.Properties(cmdutil.SingleValue("dir")),
	}
	opts.addFlags(cmd, certs.CertificateLifetime)
	cmd.Flags().BoolVar(&opts.renew, "renew", false, "renew the existing certificate, with the same key")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		return issueCertificate(std, &opts, certs.Certificate{Name: args[0], Client: true})
	}
	return cmd
}

// issueCertificate creates or renews a certificate. The authority in the directory o.dir signs it.
func issueCertificate(std cmdutil.Streams, o *certificateOptions, c certs.Certificate) error {
	if c.Name == "" || strings.ContainsAny(c.Name, "/\\\x00") || strings.HasPrefix(c.Name, ".") || c.Name == "ca" {
		return usererr.Usagef("invalid argument NAME %q: must be a file name other than ca", c.Name)
	}
	if o.lifetime <= 0 {
		return usererr.Usagef("invalid value %v for --ttl: must be positive", o.lifetime)
	}
	if o.renew && o.peer {
		return usererr.Usagef("--renew cannot be combined with --peer: the new certificate has the same purpose")
	}
	authority, err := certs.OpenAuthority(o.dir)
	if err != nil {
		return usererr.WithHint(err, "Create an authority with 'concord tls ca --dir "+o.dir+"', or specify its directory with --dir.")
	}
	cert, key := filepath.Join(o.dir, c.Name+".pem"), filepath.Join(o.dir, c.Name+".key")
	c.Lifetime = o.lifetime
	if !o.renew {
		if err := authority.Issue(cert, key, c); err != nil {
			return err
		}
		_, err := fmt.Fprintf(std.Out, "%s\n%s\n", cert, key)
		return err
	}
	until, err := authority.Renew(cert, key, o.lifetime, o.hosts...)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(std.Out, "%s is valid until %s\n", cert, until.UTC().Format(time.DateTime+" MST"))
	return err
}
