// Package backup contains the commands for backups, data directories and imports.
package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/childprocess"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/kv"
)

// NewBackupCommand returns the command 'concord backup'.
func NewBackupCommand(std cmdutil.Streams) *cobra.Command {
	group := cmdutil.NewGroup("backup", "Create, verify and restore backups",
		"Create, verify and restore backups. The command names of etcdctl also work, for\n"+
			"example 'concord snapshot save FILE'. The files have Concord's format. To read a snapshot\n"+
			"of etcd, use 'concord import etcd --file'.",
		newBackupCreateCommand(std), newBackupVerifyCommand(std), newBackupRestoreCommand(std))
	group.Aliases = []string{"snapshot"}
	return group
}

func newBackupCreateCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "create FILE", Aliases: []string{"save"}, Short: "Write a backup of a running cluster to a file",
		Long: "Write a backup of a running cluster to a file. The backup contains all writes that were\n" +
			"acknowledged before. The cluster continues to serve requests.\n\n" +
			"FILE must not exist. It is created after the backup is complete and verified. If FILE is\n" +
			"-, the backup is written to standard output.",
		Example: "  concord backup create monday.backup", Args: cobra.ExactArgs(1),
	}
	env.AddConnectionFlags(cmd)
	cmd.Flags().Lookup("timeout").Hidden = true // a backup has no time limit
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return runBackupCreate(cmd.Context(), env, args[0]) }
	return cmd
}

func runBackupCreate(ctx context.Context, env *cmdutil.Env, file string) error {
	if err := cmdutil.CheckNotEmpty("FILE", []string{file}); err != nil {
		return err
	}
	c, err := env.Connect()
	if err != nil {
		return err
	}
	defer c.Close()
	count := cmdutil.NewProgress(env.Err, "backup", "bytes", 0)
	write := func(w io.Writer) error { return c.Backup(ctx, io.MultiWriter(w, count)) }
	if file == "-" {
		err := write(env.Out)
		count.End()
		return err
	}
	started := time.Now()
	meta, err := backup.Save(file, write)
	count.End()
	if err != nil {
		return err
	}
	fmt.Fprintf(env.Err, "backup %s created and verified: %d bytes of state at log index %d, in %v\n",
		file, meta.Size, meta.Index, time.Since(started).Round(time.Millisecond))
	return nil
}

func newBackupVerifyCommand(std cmdutil.Streams) *cobra.Command {
	printer := cmdutil.NewPrinter(std)
	cmd := &cobra.Command{
		Use: "verify FILE", Aliases: []string{"status"}, Short: "Verify the checksums of a backup", Args: cobra.ExactArgs(1),
		Example: "  concord backup verify monday.backup",
	}
	printer.AddOutputFlag(cmd, cmdutil.ResultFormats...)
	cmd.RunE = func(_ *cobra.Command, args []string) error { return runBackupVerify(printer, args[0]) }
	return cmd
}

func runBackupVerify(printer *cmdutil.Printer, file string) error {
	defer childprocess.ExitOnSignal(nil)()
	f, size, err := openBackup(file)
	if err != nil {
		return fmt.Errorf("verify: %w", err)
	}
	defer f.Close()
	count := cmdutil.NewProgress(printer.Err, "verify", "bytes", size)
	meta, err := backup.Verify(io.TeeReader(f, count))
	count.End()
	if err != nil {
		return explainDamage(file, err)
	}
	cluster := kv.ClusterID(meta.Cluster)
	return printer.PrintValue(map[string]any{
		"file": file, "cluster": cluster.String(), "index": meta.Index, "term": meta.Term, "state_bytes": meta.Size,
	}, fmt.Sprintf("%s is valid: cluster %v at log index %d, %d bytes of state", file, cluster, meta.Index, meta.Size))
}

// openBackup opens a file and returns its size.
func openBackup(file string) (*os.File, int64, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, 0, err
	}
	info, err := f.Stat()
	if err == nil && info.IsDir() {
		err = cmdutil.Usage(fmt.Errorf("%s is a directory, not a backup", file), "Specify a file that 'concord backup create' wrote.")
	}
	if err != nil {
		return nil, 0, errors.Join(err, f.Close())
	}
	return f, info.Size(), nil
}

// explainDamage adds the file name and a hint to err if err reports a damaged backup.
func explainDamage(file string, err error) error {
	if damage := backup.Damage(err, file); damage != nil {
		text := strings.TrimPrefix(damage.Error(), "snapshot: ") // name of a package
		return cmdutil.WithHint(errors.New(text), "Do not restore this file. Use another backup.")
	}
	return err
}

type restoreOptions struct {
	dataDir, name string
	peers         []string
	bump          int64
	bumpSet       bool
}

func newBackupRestoreCommand(std cmdutil.Streams) *cobra.Command {
	var opts restoreOptions
	cmd := &cobra.Command{
		Use: "restore FILE", Short: "Create the data directory of a new cluster from a backup",
		Long: "Create the data directory of a new cluster from a backup. The cluster has the keys,\n" +
			"leases and settings of the backup. It has a new cluster ID, so that members of the\n" +
			"old cluster cannot join it.\n\n" +
			"The new cluster has one member. Start it with 'concord serve'. Then start the other\n" +
			"members with empty directories and the same --peers, and they join.\n\n" +
			"The revisions of the new cluster start far above the revision of the backup. The old\n" +
			"cluster may have used revisions after the backup, and clients must not see the same\n" +
			"revision with different data. Watches that resume from an old revision fail with\n" +
			"\"compacted\". If nothing was written after the backup, use --bump-revision 0 to continue\n" +
			"with the current and the old revisions of the backup.",
		Example: "  concord backup restore monday.backup --data-dir data\n  concord serve --data-dir data",
		Args:    cobra.ExactArgs(1),
	}
	cmd.Flags().StringVar(&opts.dataDir, "data-dir", "", "directory to create; it must be empty or not exist")
	cmd.Flags().StringVar(&opts.name, "name", "n1", "name of the member")
	cmd.Flags().StringSliceVar(&opts.peers, "peers", nil, "name and peer address of this member, as NAME=HOST:PORT")
	cmd.Flags().Int64Var(&opts.bump, "bump-revision", 0,
		"number that is added to the revision of the backup (default: the revision becomes the Unix time in microseconds)")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		opts.bumpSet = cmd.Flags().Changed("bump-revision")
		return runBackupRestore(std, opts, args[0])
	}
	return cmd
}

func runBackupRestore(std cmdutil.Streams, opts restoreOptions, file string) error {
	if opts.dataDir == "" {
		return cmdutil.Usagef("missing flag --data-dir")
	}
	if opts.bump < 0 || opts.bump > 1<<40 {
		return cmdutil.Usagef("invalid value %d for --bump-revision: must be 0 to %d", opts.bump, int64(1)<<40)
	}
	if err := cmdutil.CheckMemberName(opts.name); err != nil {
		return err
	}
	peers, err := cmdutil.ParsePeers(opts.peers)
	if err != nil {
		return err
	}
	self := kv.Member{Name: opts.name}
	if addr := peers[opts.name]; addr != "" {
		self.PeerAddrs = []string{addr}
	} else if len(peers) > 0 {
		return cmdutil.Usagef("--peers does not contain this member, %s: add %s=HOST:PORT", opts.name, opts.name)
	}
	defer childprocess.ExitOnSignal(nil)() // the next restore removes an incomplete one
	f, size, err := openBackup(file)
	if err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	defer f.Close()
	dir, err := filepath.Abs(opts.dataDir)
	if err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	count := cmdutil.NewProgress(std.Err, "restore", "bytes", size)
	plan := backup.Plan{Members: []kv.Member{self}, Bump: kv.Revision(opts.bump)}
	if !opts.bumpSet {
		plan.Now = time.Now()
	}
	restored, err := backup.Restore(dir, io.TeeReader(f, count), plan)
	count.End()
	if err != nil {
		return explainDamage(file, err)
	}
	peersFlag := ""
	if len(opts.peers) > 0 {
		peersFlag = " --peers " + strings.Join(opts.peers, ",")
	}
	fmt.Fprintf(std.Err,
		"%s contains cluster %v with one member and %d keys at revision %d. Start the member with: concord serve --name %s --data-dir %s%s\n"+
			"Start all other members with empty data directories. A second restore would create a second cluster.\n",
		opts.dataDir, restored.Cluster, restored.Status.Keys, restored.Status.Revision, opts.name, opts.dataDir, peersFlag)
	return nil
}
