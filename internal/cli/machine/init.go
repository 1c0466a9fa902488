package machine

import (
	"cmp"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/daemon"
	"github.com/concord-kv/concord/internal/daemon/backupsource"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/text/duration"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

// initOptions contains the flags of 'concord init' when it runs without --start. The fields hosts
// and lifetime configure the new certificates. The other flags only affect the commands that are
// printed for the user.
type initOptions struct {
	hosts                         []string
	lifetime                      time.Duration
	cluster                       string
	expect                        int
	clientAddr, peerAddr, dataDir string

	defaultHost bool // hosts contains the name of this host, because --host is not set
}

const (
	secretFileName = "secret"
	serverCertName = "server"
	adminCertName  = "admin"
)

// NewInitCommand returns the command 'concord init'.
func NewInitCommand(std cmdutil.Streams) *cobra.Command {
	var opts initOptions
	cmd := &cobra.Command{
		Use: "init [DIR]", Short: "Start a production cluster, or create its secrets and certificates", Args: cobra.MaximumNArgs(1),
		Long: "With --start, start the first member of a cluster with TLS and authentication, and print the\n" +
			"'concord join' command for the other machines. The command creates /etc/concord/keys, edits\n" +
			"/etc/concord/concord.yaml, saves a profile for root, and starts the service. With DIR, all\n" +
			"files are in that directory, and the member runs in the foreground. The same command starts\n" +
			"it again.\n\n" +
			"Without --start, create the files that a cluster with --env prod requires, in the new\n" +
			"directory DIR (default ./concord-prod):\n\n" +
			"  secret                  cluster secret\n" +
			"  root.token              access token with all permissions\n" +
			"  ca.pem, ca.key          certificate authority\n" +
			"  server.pem, server.key  certificate for all members\n" +
			"  admin.pem, admin.key    client certificate for the operator\n\n" +
			"Then the command prints the next commands to run. It does not start a member, and it does\n" +
			"not overwrite files.",
		Example: "  sudo concord init --start --cluster prod\n  sudo concord init --start --cluster prod --restore monday.backup\n" +
			"  sudo concord init --start --cluster prod --restore s3://backups/prod --at 14:05 --identity backup.key\n" +
			"  concord init --host n1.example.com --host n2.example.com --host n3.example.com\n" +
			"  concord init /etc/concord --bootstrap-expect 1",
		Annotations: cmdutil.Properties(cmdutil.MayRunMember,
			cmdutil.SingleValue("cluster-id", "data-dir", "restore", "s3-ca", "s3-credentials")),
	}
	f := cmd.Flags()
	f.StringSliceVar(&opts.hosts, "host", nil, "host name or IP address at which clients connect to a member; "+
		"can be repeated (default: the name of this host); localhost and 127.0.0.1 are added")
	f.Var(duration.Flag(&opts.lifetime, certs.CertificateLifetime), "ttl",
		"validity of the certificates; the authority is valid for ten years")
	f.StringVar(&opts.cluster, "cluster", "concord", "cluster name")
	f.IntVar(&opts.expect, "bootstrap-expect", 3, "number of members that form the cluster")
	f.StringVar(&opts.clientAddr, "client-addr", "0.0.0.0:2379", "address on which the members listen for clients")
	f.StringVar(&opts.peerAddr, "peer-addr", "", "address on which the members listen for other members (default :2380)")
	f.StringVar(&opts.dataDir, "data-dir", "", "data directory of the members (default: see 'concord serve')")
	flagvalue.WritesPath(f, "data-dir")
	start := f.Bool("start", false, "start the first member of the cluster")
	restore := f.String("restore", "", "with --start: backup file or destination to restore; keys that were put back are used again")
	f.String("name", "", "with --start: name of this member (default: the host name)")
	f.String("zone", "", "with --start: "+zoneUsage)
	source, restoreFlags := new(backupsource.Options), pflag.NewFlagSet("", pflag.ContinueOnError)
	source.AddRestoreFlags(restoreFlags)
	restoreFlags.VisitAll(func(flag *pflag.Flag) { flagvalue.SetGroup(flagvalue.BackupFlags, flag) })
	f.AddFlagSet(restoreFlags)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		for _, dir := range args {
			if err := flagvalue.CheckPath(dir); err != nil {
				return err
			}
		}
		switch flag := changedFlag(restoreFlags); {
		case flag != "" && !f.Changed("restore"):
			return usererr.Usagef("--%s requires --start and --restore", flag)
		case *start:
			if err := cmdutil.CheckNotEmpty("DIR", args); err != nil {
				return err
			}
			return runInitStart(cmd.Context(), std, f, strings.Join(args, ""), *restore, source)
		case f.Changed("restore") || f.Changed("name"):
			return usererr.Usagef("--restore and --name require --start")
		case f.Changed("zone"):
			return usererr.Usagef("--zone requires --start; without it, add --zone to the 'concord serve' command of each member")
		case len(args) > 0:
			return runInit(std, &opts, args[0])
		}
		return runInit(std, &opts, "concord-prod")
	}
	return cmd
}

// changedFlag returns the name of any one flag that the user has set, or "" if there is none.
func changedFlag(flags *pflag.FlagSet) (name string) {
	flags.VisitAll(func(flag *pflag.Flag) { // Visit knows only the flags that this set has parsed
		if flag.Changed {
			name = flag.Name
		}
	})
	return name
}

func runInit(std cmdutil.Streams, opts *initOptions, dir string) error {
	if err := opts.check(dir); err != nil {
		return err
	}
	if err := opts.createFiles(dir); err != nil {
		return err
	}
	_, err := fmt.Fprint(std.Out, opts.nextSteps(dir))
	return err
}

func (o *initOptions) check(dir string) error {
	if dir == "" || strings.HasPrefix(dir, "-") {
		return usererr.Usagef("invalid argument DIR %q: must be the name of a directory", dir)
	}
	for flag, addr := range map[string]string{"--client-addr": o.clientAddr, "--peer-addr": o.peerAddr} {
		if _, _, err := net.SplitHostPort(addr); err != nil && (addr != "" || flag == "--client-addr") {
			return usererr.Usagef("invalid value %q for %s: must be HOST:PORT, for example 0.0.0.0:2379", addr, flag)
		}
	}
	switch {
	case o.lifetime <= 0:
		return usererr.Usagef("invalid value %v for --ttl: must be positive", o.lifetime)
	case o.expect < 1:
		return usererr.Usagef("invalid value %d for --bootstrap-expect: must be at least 1, usually 3 or 5", o.expect)
	}
	if err := daemon.CheckClusterName(o.cluster); err != nil {
		return err
	}
	if len(o.hosts) == 0 {
		o.hosts, o.defaultHost = []string{"localhost"}, true
		if host, err := os.Hostname(); err == nil {
			o.hosts[0] = host
		}
	}
	return nil
}

// certificateHosts returns the host names for which the members' TLS certificate is valid. It
// always includes localhost, so that health checks and operators can connect on a member's own
// machine.
func (o *initOptions) certificateHosts() []string {
	all := slices.Clone(o.hosts)
	for _, own := range []string{"localhost", "127.0.0.1"} {
		if !slices.Contains(all, own) {
			all = append(all, own)
		}
	}
	return all
}

// createFiles creates all files in a directory that does not exist or is empty. It does not add
// missing files to a directory, because the files depend on each other.
func (o *initOptions) createFiles(dir string) (err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if entries, err := os.ReadDir(dir); err != nil {
		return err
	} else if len(entries) > 0 {
		err := &fs.PathError{Op: "init", Path: dir, Err: errNotEmpty}
		return usererr.WithHint(err, "Specify a new directory, or remove this one. Nothing was changed.")
	}
	defer func() {
		if err != nil { // an incomplete directory would block the next attempt
			created, _ := os.ReadDir(dir)
			for _, file := range created {
				_ = os.Remove(filepath.Join(dir, file.Name()))
			}
		}
	}()
	authority, err := certs.NewAuthority(dir, o.cluster+" authority", certs.AuthorityLifetime)
	if err != nil {
		return err
	}
	in := func(name string) string { return filepath.Join(dir, name) }
	return cmp.Or( // the files usually fail for the same reason
		certs.CreateFile(in(secretFileName), []byte(concord.NewSecret()+"\n"), 0o600),
		certs.CreateFile(in(daemon.RootTokenFileName), []byte(kv.NewSecretToken()+"\n"), 0o600),
		authority.Issue(in(serverCertName+".pem"), in(serverCertName+".key"),
			certs.Certificate{Name: o.cluster, Hosts: o.certificateHosts(), Server: true, Lifetime: o.lifetime}),
		authority.Issue(in(adminCertName+".pem"), in(adminCertName+".key"),
			certs.Certificate{Name: adminCertName, Client: true, Lifetime: o.lifetime}),
	)
}

var errNotEmpty = fmt.Errorf("%w and is not empty", fs.ErrExist)

func (o *initOptions) nextSteps(dir string) string {
	var b strings.Builder
	if abs, err := filepath.Abs(dir); err == nil {
		dir = abs // the commands then work in any directory
	}
	in := func(name string) string { return quote.Shell(filepath.Join(dir, name)) }
	fmt.Fprintf(&b, "%s contains the files for the cluster. Keep ca.key and admin.key on this machine. The members need all other files.\n\n",
		dir)
	if o.expect > 1 {
		fmt.Fprintf(&b, "Copy the directory without these two files to the same path on the host of each member.\nThen run on each host:\n\n")
	} else {
		fmt.Fprintf(&b, "Start the member:\n\n")
	}
	fmt.Fprintf(&b, "  concord serve --env prod --cluster %s --secret-file %s --root-token-file %s --tls-cert %s --tls-key %s "+
		"--tls-client-ca %s --client-addr %s",
		quote.Shell(o.cluster), in(secretFileName), in(daemon.RootTokenFileName), in(serverCertName+".pem"),
		in(serverCertName+".key"), in("ca.pem"), quote.Shell(o.clientAddr))
	if o.expect != 3 {
		fmt.Fprintf(&b, " --bootstrap-expect %d", o.expect)
	}
	if o.peerAddr != "" {
		fmt.Fprintf(&b, " --peer-addr %s", quote.Shell(o.peerAddr))
	}
	if o.dataDir != "" {
		fmt.Fprintf(&b, " --data-dir %s", quote.Shell(o.dataDir))
	}
	if join := o.peerAddrs(); len(join) > 0 && o.expect > 1 {
		fmt.Fprintf(&b, " --join %s", quote.Shell(strings.Join(join, ",")))
	} else if o.expect > 1 {
		fmt.Fprintf(&b, "\n\nIf the network does not support multicast, add --join with the addresses of the members.")
	}
	fmt.Fprintf(&b, "\n\nThen run on this machine:\n\n")
	for _, line := range []string{
		"export CONCORD_ENDPOINTS=" + quote.Shell(strings.Join(o.endpoints(), ",")),
		"export CONCORD_CLIENT_TLS_CA=" + in("ca.pem"),
		"export CONCORD_CLIENT_TLS_CERT=" + in(adminCertName+".pem"),
		"export CONCORD_CLIENT_TLS_KEY=" + in(adminCertName+".key"),
		"export CONCORD_TOKEN_FILE=" + in(daemon.RootTokenFileName),
		"concord put greeting hello",
		"concord get greeting",
		"concord cluster status",
	} {
		fmt.Fprintf(&b, "  %s\n", line)
	}
	return b.String()
}

// peerAddrs returns the peer addresses of the hosts in --host. Members use them to find each other
// without multicast. If --host is not set, the other members are unknown, and the result is empty.
func (o *initOptions) peerAddrs() (all []string) {
	if o.defaultHost {
		return nil
	}
	_, port, _ := net.SplitHostPort(cmp.Or(o.peerAddr, daemon.DefaultPeerAddr)) // validated by check
	for _, host := range o.hosts {
		if !daemon.IsLoopback(host) && !strings.HasPrefix(host, "*") {
			all = append(all, net.JoinHostPort(host, port))
		}
	}
	return all
}

func (o *initOptions) endpoints() (all []string) {
	host, port, err := net.SplitHostPort(o.clientAddr)
	hosts := []string{host}
	if ip := net.ParseIP(host); err != nil || host == "" || ip != nil && ip.IsUnspecified() {
		hosts = o.hosts
	}
	for _, host := range hosts {
		all = append(all, net.JoinHostPort(host, port))
	}
	return all
}
