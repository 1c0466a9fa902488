package backup

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/backup/migrate"
	"github.com/concord-kv/concord/internal/backup/migrate/etcdfile"
	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/flagvalue"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/kv"
)

const importHelp = `Copy keys and leases from etcd into a running cluster. The source is a running etcd
cluster, which is read at one revision, a snapshot file of 'etcdctl snapshot save', or
the file member/snap/db of a stopped etcd member.

The command writes only keys that are different. Run it again after an interruption, or
to update the copy before the switch to the new cluster. With --watch, it then copies
all further changes until it is interrupted (Ctrl-C).

Leases keep their IDs, and have their full TTL when the copy is complete. --watch then
renews each lease until it ends in the source. These are not copied: revisions and
versions of keys, old values, and passwords. --auth copies users, roles and permissions.
New users get a random password: set another one with 'concord user passwd'.`

type importOptions struct {
	endpoint, file string
	prefix         string
	delete, all    bool
	watch, auth    bool
	user           string
	caFile         string
	certFile       string
	keyFile        string
}

// NewImportCommand returns the command 'concord import'.
func NewImportCommand(std cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup("import", "Copy data from other stores", "", newImportEtcdCommand(std), newImportConsulCommand(std))
}

func newImportEtcdCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts importOptions
	cmd := &cobra.Command{
		Use: "etcd", Short: "Copy keys and leases from etcd or an etcd snapshot", Long: importHelp, Args: cobra.NoArgs,
		Example: "  concord import etcd --from http://10.0.0.1:2379 --watch\n" +
			"  concord import etcd --file snapshot.db --prefix /registry/ --delete",
		Annotations: cmdutil.Properties(
			cmdutil.WritesKeys, cmdutil.LongRunningWith("watch"), cmdutil.Renamed("endpoint", "from"),
			cmdutil.SingleValue("etcd-cacert", "etcd-cert", "etcd-key", "file", "prefix"),
		),
	}
	opts.addFlags(cmd.Flags())
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, _ []string) error {
		if err := cmdutil.CheckKey("value of --prefix", opts.prefix); err != nil {
			return err
		}
		if opts.delete {
			if cmd.Flags().Changed("prefix") && opts.prefix == "" && !opts.all {
				return cmdutil.ErrEmptyPrefix
			}
			prefix := []byte(opts.prefix)
			fmt.Fprintf(env.Err, "delete keys that the source does not have, of %s\n", cmdutil.RangeText(prefix, kv.Prefix(prefix)))
		}
		return runImport(ctx, env, &opts)
	})
}

func (o *importOptions) addFlags(flags *pflag.FlagSet) {
	flags.StringVar(&o.endpoint, "from", "", "client addresses of the etcd cluster, separated by commas")
	flags.StringVar(&o.file, "file", "", "etcd snapshot file, instead of --from")
	flags.StringVar(&o.prefix, "prefix", "", "copy only keys that start with this prefix")
	flagvalue.OnEmpty(flags, flagvalue.Warn, "prefix")
	flags.BoolVar(&o.delete, "delete", false, "delete keys that the source does not have; with --prefix, only keys with this prefix")
	flags.BoolVar(&o.all, "all", false, "permit --delete with an empty --prefix")
	flags.BoolVar(&o.watch, "watch", false, "after the copy, also copy all further changes until interrupted; requires --from")
	flags.BoolVar(&o.auth, "auth", false, "also copy users, roles and permissions; requires --from")
	flags.StringVar(&o.user, "etcd-user", "", "etcd user, as NAME (with the password in ETCDCTL_PASSWORD or from a prompt) or NAME:PASSWORD")
	flags.StringVar(&o.caFile, "etcd-cacert", "", "CA certificates to verify the etcd server (PEM)")
	flags.StringVar(&o.certFile, "etcd-cert", "", "client certificate for etcd (PEM)")
	flags.StringVar(&o.keyFile, "etcd-key", "", "private key of --etcd-cert (PEM)")
}

// source opens the source of the import. remote is the client of an etcd cluster, or
// nil if the source is a file.
func (o *importOptions) source(
	ctx context.Context, env *cmdutil.Env,
) (source migrate.Source, remote *client.Client, closer io.Closer, err error) {
	switch {
	case (o.endpoint == "") == (o.file == ""):
		return nil, nil, nil, clierr.Usagef("missing source: specify either --from or --file, for example --from http://127.0.0.1:2379")
	case o.file != "" && (o.watch || o.auth):
		return nil, nil, nil, clierr.Usagef("--watch and --auth require --from: a snapshot file contains only keys and leases")
	case o.file != "":
		f, err := etcdfile.Open(o.file)
		if path := (*fs.PathError)(nil); errors.As(err, &path) {
			return nil, nil, nil, fmt.Errorf("--file: %w", path)
		}
		if err != nil {
			return nil, nil, nil, clierr.WithHint(err,
				"Specify a file that 'etcdctl snapshot save' wrote, or the file member/snap/db of a stopped etcd member.")
		}
		return migrate.FromFile(f), nil, f, nil
	}
	cfg := client.Config{Endpoints: strings.Split(o.endpoint, ","), Timeout: time.Minute, NoRequestIDs: true}
	if cfg.LoadTLS, err = o.tls(); err != nil {
		return nil, nil, nil, err
	}
	if o.user != "" {
		if cfg.User, cfg.Password, err = env.ReadPassword(o.user, "ETCDCTL_PASSWORD", " at the etcd server"); err != nil {
			return nil, nil, nil, err
		}
	}
	if remote, err = client.New(cfg); err != nil {
		return nil, nil, nil, err
	}
	first, cancel := ctx, context.CancelFunc(func() {})
	if env.Timeout > 0 { // only for the first request: later requests are retried for longer
		first, cancel = context.WithTimeout(ctx, env.Timeout)
	}
	defer cancel()
	if source, err = migrate.FromStore(first, remote); err != nil {
		err = errors.Join(fmt.Errorf("read etcd at %s: %w", o.endpoint, err), remote.Close())
		if kv.CodeOf(err) == kv.Unavailable {
			err = clierr.WithHint(err, "Check that etcd is running, and that --from is its client address.")
		}
		return nil, nil, nil, err
	}
	return source, remote, remote, nil
}

func (o *importOptions) tls() (func() *tls.Config, error) {
	if o.caFile == "" && o.certFile == "" && o.keyFile == "" {
		return nil, nil
	}
	if (o.certFile == "") != (o.keyFile == "") {
		return nil, clierr.Usagef("--etcd-cert and --etcd-key must be specified together")
	}
	source, err := certs.Open(certs.Files{Cert: o.certFile, Key: o.keyFile, CA: o.caFile}, nil)
	if err != nil {
		return nil, err
	}
	return source.Client, nil
}

func runImport(ctx context.Context, env *cmdutil.Env, o *importOptions) error {
	ctx = env.Paced(ctx)
	source, remote, closer, err := o.source(ctx, env)
	if err != nil {
		return err
	}
	defer closer.Close()
	target, err := env.Connect()
	if err != nil {
		return err
	}
	defer target.Close()
	firstKey := []byte(cmp.Or(o.prefix, "\x00"))
	if remote != nil {
		if err := checkDifferentClusters(ctx, remote, target, firstKey); err != nil {
			return err
		}
	}
	summary := importSummary{Revision: source.Revision()}
	if o.auth {
		// Copy the permissions first, so that the copied keys are never unprotected.
		if summary.Auth, err = migrate.CopyAuth(ctx, remote, target); err != nil {
			return fmt.Errorf("import users and roles: %w", err)
		}
	}
	started := time.Now()
	var c *migrate.Copier
	if o.watch {
		err = whileTargetRemains(ctx, target, firstKey, func(ctx context.Context) (err error) {
			if c, err = o.copyKeys(ctx, env.Streams, migrate.Plan{From: source, To: target}); err != nil {
				return err
			}
			fmt.Fprintln(env.Err, "copy complete; copying further changes until interrupted")
			return o.follow(ctx, env.Streams, c)
		})
	} else {
		c, err = o.copyKeys(ctx, env.Streams, migrate.Plan{From: source, To: target})
	}
	summary.Summary, summary.Seconds = c.Summary(), time.Since(started).Seconds()
	if code := kv.CodeOf(err); err != nil && (code == kv.InvalidArgument || code == kv.PermissionDenied) {
		return fmt.Errorf("import: %w", err) // a repetition would fail in the same way
	}
	if err != nil {
		s := &summary.Summary
		return clierr.WithHint(fmt.Errorf("import: %w", err),
			fmt.Sprintf("%d keys were compared and %d changes were started. Run the command again to continue.",
				s.Keys, s.Written+s.Deleted+s.Changes))
	}
	return summary.print(&env.Printer)
}

func checkDifferentClusters(ctx context.Context, source, target *client.Client, key []byte) error {
	// Read a key only to make the target client switch to a working endpoint, which the Status
	// calls below would not do. The source client has done so in an earlier read.
	if _, err := target.Range(ctx, kv.Range{Key: key, CountOnly: true}); err != nil {
		return err
	}
	x, err := source.Status(ctx, "")
	if err != nil {
		return err
	}
	y, err := target.Status(ctx, "")
	if err != nil {
		return err
	}
	if x.Cluster == y.Cluster {
		return clierr.Usagef("--from (source) and --endpoints (target) are addresses of the same cluster, %v", x.Cluster)
	}
	return nil
}

// copyKeys copies the keys with the prefix o.prefix, and displays the progress on a terminal.
func (o *importOptions) copyKeys(ctx context.Context, std cmdutil.Streams, plan migrate.Plan) (*migrate.Copier, error) {
	key, end := []byte(o.prefix), kv.Prefix([]byte(o.prefix))
	if o.prefix == "" {
		key, end = []byte{0}, []byte{0}
	}
	plan.Prefix, plan.Delete = []byte(o.prefix), o.delete
	total, err := plan.From.Count(ctx, key, end)
	if err != nil {
		return migrate.New(plan), err
	}
	count := output.NewProgress(std.Err, "import", "keys", total)
	defer count.End()
	plan.Progress = count
	c := migrate.New(plan)
	return c, c.Run(ctx)
}

func (o *importOptions) follow(ctx context.Context, std cmdutil.Streams, c *migrate.Copier) error {
	count := output.NewProgress(std.Err, "import", "changes", 0)
	defer count.End()
	return c.Follow(ctx, func() { _, _ = count.Write([]byte{0}) })
}

// importSummary is the printed result of an import.
type importSummary struct {
	migrate.Summary
	Revision kv.Revision
	Auth     migrate.AuthSummary
	Seconds  float64
}

func (d *importSummary) print(printer *cmdutil.Printer) error {
	s := &d.Summary
	if printer.Format == "json" {
		return output.PrintJSON(printer.Out, map[string]any{
			"read_revision": int64(d.Revision), "revision": int64(s.Revision), "seconds": d.Seconds,
			"keys": s.Keys, "written": s.Written, "unchanged": s.Unchanged, "deleted": s.Deleted, "extra": s.Extra,
			"without_lease": s.Orphans, "leases": s.Leases, "leases_granted": s.Granted, "changes_followed": s.Changes,
			"roles": d.Auth.Roles, "users": d.Auth.Users, "new_users": append([]string{}, d.Auth.NewUsers...),
		})
	}
	var b strings.Builder
	fmt.Fprintf(&b, "source     revision %d\n", s.Revision)
	fmt.Fprintf(&b, "keys       %d: %d written, %d unchanged; %d other keys deleted\n", s.Keys, s.Written, s.Unchanged, s.Deleted)
	fmt.Fprintf(&b, "leases     %d: %d granted, with their full TTL\n", s.Leases, s.Granted)
	if s.Changes > 0 {
		fmt.Fprintf(&b, "changes    %d copied after the keys\n", s.Changes)
	}
	if s.Orphans > 0 {
		fmt.Fprintf(&b, "warning    %d keys were copied without their leases, because the file does not contain these leases\n", s.Orphans)
	}
	if s.Extra > 0 {
		fmt.Fprintf(&b, "extra      %d keys are not in the source; --delete deletes them\n", s.Extra)
	}
	if a := &d.Auth; a.Roles+a.Users > 0 {
		fmt.Fprintf(&b, "auth       %d roles, %d permissions added, %d users\n", a.Roles, a.Permissions, a.Users)
		if len(a.NewUsers) > 0 {
			fmt.Fprintf(&b, "passwords  set the passwords of these users with 'concord user passwd': %s\n", strings.Join(a.NewUsers, ", "))
		}
	}
	fmt.Fprintf(&b, "not copied revisions and versions of keys, old values\n")
	_, err := io.WriteString(printer.Out, b.String())
	return err
}
