package backup

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/backup/migrate"
	"github.com/concord-kv/concord/internal/backup/migrate/etcdfile"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/layout/schemakey"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/kv"
)

const importHelp = `Copy keys and leases from etcd into a running cluster. The source is a running etcd, a file
of 'etcdctl snapshot save', or the file member/snap/db of a member that has stopped cleanly.

The command writes only keys that are different, so you can repeat it. With --watch, it then
copies all further changes. The first Ctrl-C lets it catch up, and the second aborts it.
It succeeds only if a final comparison finds all keys, leases and TTLs in the target.

If the target has no keys of its own, the command raises its revision above that of etcd, and
compacts the earlier ones. Otherwise it says which programs must restart. If etcd requires
credentials, the target must require them too. Programs with locks or elections must always
stop for the move.

These are not copied: revisions and versions of keys, old values, and passwords. --auth copies
users, roles and permissions, and lists the differences that remain. It deletes none of them.
'concord manual guides/migration' has the steps of a move.`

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
			cmdutil.WritesKeys, cmdutil.LongRunningWith("watch"),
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
	flags.BoolVar(&o.auth, "auth", false, "also copy users, roles and permissions")
	flags.StringVar(&o.user, "etcd-user", "", "etcd user, as NAME (with the password in ETCDCTL_PASSWORD or from a prompt) or NAME:PASSWORD")
	flags.StringVar(&o.caFile, "etcd-cacert", "", "CA certificates to verify the etcd server (PEM)")
	flags.StringVar(&o.certFile, "etcd-cert", "", "client certificate for etcd (PEM)")
	flags.StringVar(&o.keyFile, "etcd-key", "", "private key of --etcd-cert (PEM)")
}

// etcdSource is the open source of an import: a file or a running etcd.
type etcdSource struct {
	migrate.Source
	io.Closer
	remote     *client.Client // nil for a file
	users      migrate.AuthSource
	protection protection
}

func (o *importOptions) source(ctx context.Context, env *cmdutil.Env) (*etcdSource, error) {
	switch {
	case (o.endpoint == "") == (o.file == ""):
		return nil, usererr.Usagef("missing source: specify either --from or --file, for example --from http://127.0.0.1:2379")
	case o.file == "":
		return o.connect(ctx, env)
	case o.watch:
		return nil, usererr.Usagef("--watch requires --from, because a file does not change")
	}
	f, err := etcdfile.Open(o.file)
	if path := (*fs.PathError)(nil); errors.As(err, &path) {
		return nil, fmt.Errorf("--file: %w", path)
	}
	if err != nil {
		return nil, usererr.WithHint(err,
			"Specify a file that 'etcdctl snapshot save' wrote, or the file member/snap/db of a stopped etcd member.")
	}
	if !f.Snapshot {
		fmt.Fprintf(env.Err, "warning: %s is the database of a member, not a snapshot. It can lack the last writes, "+
			"unless the member was up to date and has stopped cleanly; prefer 'etcdctl snapshot save'\n", o.file)
	}
	source := &etcdSource{Source: migrate.FromFile(f), Closer: f, users: migrate.AuthFromFile(f)}
	if f.Protected {
		source.protection = authentication
	}
	return source, nil
}

func (o *importOptions) connect(ctx context.Context, env *cmdutil.Env) (_ *etcdSource, err error) {
	cfg := client.Config{Endpoints: strings.Split(o.endpoint, ","), Timeout: time.Minute, NoRequestIDs: true}
	if cfg.LoadTLS, err = o.tls(); err != nil {
		return nil, err
	}
	if o.user != "" {
		if cfg.User, cfg.Password, err = env.ReadPassword(o.user, "ETCDCTL_PASSWORD", " at the etcd server"); err != nil {
			return nil, err
		}
	}
	remote, err := client.New(cfg)
	if err != nil {
		return nil, err
	}
	first, cancel := ctx, context.CancelFunc(func() {})
	if env.Timeout > 0 { // only for the first request: later requests are retried for longer
		first, cancel = context.WithTimeout(ctx, env.Timeout)
	}
	defer cancel()
	source := &etcdSource{Closer: remote, remote: remote, users: remote}
	source.Source, err = migrate.FromPrefix(first, remote, []byte(o.prefix))
	if err == nil {
		source.protection, err = o.sourceProtection(ctx, remote, cfg)
	}
	if err != nil {
		return nil, o.sourceError(errors.Join(err, remote.Close()))
	}
	return source, nil
}

// sourceError adds advice to an error of etcd, because the general advice concerns the target.
func (o *importOptions) sourceError(err error) error {
	err = fmt.Errorf("read etcd at %s: %w", o.endpoint, err)
	switch {
	case isDenied(err):
		return usererr.WithHint(err, "Specify a user of etcd who can read the keys with --etcd-user, or select fewer keys with --prefix.")
	case kv.CodeOf(err) == kv.Unavailable:
		return usererr.WithHint(err, "Check that etcd is running, and that --from is its client address. "+
			"For TLS, specify --etcd-cacert, --etcd-cert and --etcd-key.")
	}
	return err
}

func (o *importOptions) tls() (func() *tls.Config, error) {
	if o.caFile == "" && o.certFile == "" && o.keyFile == "" {
		return nil, nil
	}
	if (o.certFile == "") != (o.keyFile == "") {
		return nil, usererr.Usagef("--etcd-cert and --etcd-key must be specified together")
	}
	source, err := certs.Open(certs.Files{Cert: o.certFile, Key: o.keyFile, CA: o.caFile}, nil)
	if err != nil {
		return nil, err
	}
	return source.Client, nil
}

func runImport(ctx context.Context, env *cmdutil.Env, o *importOptions) error {
	ctx = env.Paced(ctx)
	source, err := o.source(ctx, env)
	if err != nil {
		return err
	}
	defer source.Close()
	count, err := o.countKeys(ctx, source)
	if err != nil {
		return o.sourceError(err)
	}
	cfg, err := env.ClientConfig()
	if err != nil {
		return err
	}
	target, err := client.New(cfg)
	if err != nil {
		return err
	}
	defer target.Close()
	firstKey := pager.Prefix(o.prefix).Key
	if source.remote != nil {
		if err := checkDifferentClusters(ctx, source.remote, target, firstKey); err != nil {
			return err
		}
	}
	if source.remote != nil && o.prefix == "" {
		warnOfSchemasWithoutKey(ctx, env.Err, source.remote)
	}
	run := etcdImport{stderr: env.Err, progress: output.NewProgress(env.Err, "import", "keys", count)}
	access := accessImport{source: source, target: target, targetConfig: cfg, withUsers: o.auth, summary: &run.summary}
	if err := access.begin(ctx); err != nil {
		return err
	}
	run.copier = migrate.New(migrate.Plan{
		From: source.Source, To: target, Prefix: []byte(o.prefix), Delete: o.delete, OnExtra: run.summary.Only.add, Progress: run.progress,
	})
	started := time.Now()
	if o.watch {
		err = whileTargetRemains(ctx, target, firstKey, run.copyAndFollow)
		if err == nil && cmdutil.ReceivedSignal() == syscall.SIGHUP { // a closed terminal does not mean that the source is out of use
			err = ctx.Err()
		}
		ctx = context.WithoutCancel(ctx) // a second signal ends the process
		if err == nil {
			fmt.Fprintln(env.Err, "catching up and comparing; interrupt again to abort")
			err = run.copier.CatchUp(ctx)
		}
	} else {
		err = run.copy(ctx)
	}
	if err != nil {
		return importError(err, run.copier.Summary())
	}
	if err := run.copier.KeepLeasesDuring(ctx, access.finish); err != nil {
		return err
	}
	run.summary.Result, err = run.copier.Finish(ctx)
	run.summary.Summary, run.summary.Seconds = run.copier.Summary(), time.Since(started).Seconds()
	if err != nil {
		return importError(err, run.summary.Summary)
	}
	return run.summary.print(&env.Printer)
}

func authImportError(err error) error {
	err = fmt.Errorf("import users and roles: %w", err)
	if isDenied(err) {
		return usererr.WithHint(err, "--auth needs the role root in etcd (--etcd-user) and in the target (--user or --token).")
	}
	return err
}

// importError adds the next step to the error of a copy that has done s.
func importError(err error, s migrate.Summary) error {
	err = fmt.Errorf("import: %w", err)
	if errors.As(err, new(*migrate.DifferenceError)) {
		return usererr.WithHint(err, "Check whether a program writes to the target. Another run of the command replaces these keys there.")
	}
	if code := kv.CodeOf(err); code == kv.InvalidArgument || code == kv.PermissionDenied {
		return err // a repetition would fail in the same way
	}
	return usererr.WithHint(err, fmt.Sprintf("The copy is incomplete: %d keys were compared and %d changes were started. "+
		"Run the command again to continue. With --delete, it also deletes the keys that the source does not have by then.",
		s.Keys, s.Written+s.Deleted+s.Changes))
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
		return usererr.Usagef("--from (source) and --endpoints (target) are addresses of the same cluster, %v", x.Cluster)
	}
	return nil
}

// warnOfSchemasWithoutKey names the schemas that are in effect in the source, but that the import
// cannot copy: a range deletion removes only the key of a schema.
func warnOfSchemasWithoutKey(ctx context.Context, w io.Writer, source *client.Client) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	schemas, _ := source.Schemas(ctx) // etcd returns an error
	for _, s := range schemas {
		stored, err := source.Range(ctx, kv.Range{Key: []byte(schemakey.Prefix + s.Prefix), CountOnly: true})
		if err == nil && stored.Count == 0 {
			fmt.Fprintf(w, "warning: the schema of %q is not copied, because it has no key; set it in the target\n", s.Prefix)
		}
	}
}

// countKeys returns the number of selected keys in the source.
func (o *importOptions) countKeys(ctx context.Context, source migrate.Source) (int64, error) {
	selected := pager.Prefix(o.prefix)
	return source.Count(ctx, selected.Key, selected.End)
}

// etcdImport runs the steps of a copy, and reports their progress.
type etcdImport struct {
	copier   *migrate.Copier
	stderr   io.Writer
	progress *output.Progress
	summary  importSummary
}

func (i *etcdImport) copy(ctx context.Context) (err error) {
	i.summary.Result.Obstacle, err = i.copier.RaiseRevision(ctx, func(left kv.Revision) {
		fmt.Fprintf(i.stderr, "raising the revision of the target: %d to go\n", left)
	})
	if err != nil {
		return err
	}
	i.summary.Revision = i.copier.Summary().Revision
	defer i.progress.End()
	return i.copier.Run(ctx)
}

// copyAndFollow returns nil if ctx ends after the first copy is complete.
func (i *etcdImport) copyAndFollow(ctx context.Context) error {
	if err := i.copy(ctx); err != nil {
		return err
	}
	// The user decides about the switch at "copy complete", and needs these facts before it.
	listExtra(i.stderr, i.summary.Only.kept)
	listPasswords(i.stderr, i.summary.Auth)
	warnOfAccessDifferences(i.stderr, i.summary.AccessDifferences)
	if obstacle := i.summary.Result.Obstacle; obstacle != "" { // an earlier import can have raised the target enough
		fmt.Fprintf(i.stderr, "warning: this import does not raise the revision, because %s\n"+
			"  At its end, it says whether programs must restart.\n", obstacle)
	}
	if i.copier.Summary().Leases > 0 {
		fmt.Fprintln(i.stderr, "locks      stop the programs that use locks or elections before you interrupt the import")
	}
	fmt.Fprintln(i.stderr, "copy complete; copying further changes until interrupted")
	count := output.NewProgress(i.stderr, "import", "changes", 0)
	defer count.End()
	return i.copier.Follow(ctx, func() { _, _ = count.Write([]byte{0}) })
}
