// Package backup contains the commands for backups, data directories and imports.
package backup

import (
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/cli/backupinput"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/daemon/backupsource"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

// NewBackupCommand returns the command 'concord backup'.
func NewBackupCommand(std cmdutil.Streams) *cobra.Command {
	group := cmdutil.NewGroup("backup", "Create, verify and restore backups",
		"Create, verify and restore backups. 'concord backup schedule' creates them on a schedule.\n\n"+
			"The command names of etcdctl also work, for example 'concord snapshot save FILE'. The files\n"+
			"have Concord's format. To read a snapshot of etcd, use 'concord import etcd --file'.",
		newBackupCreateCommand(std), newBackupScheduleCommand(std), newBackupListCommand(std), newBackupVerifyCommand(std),
		newBackupRestoreCommand(std), newBackupDumpCommand(std))
	group.Aliases = []string{"snapshot"}
	return group
}

type restoreOptions struct {
	hasName       bool // the user has set --name
	dataDir, name string
	peers         []string
	source        backupsource.Options
}

func newBackupRestoreCommand(std cmdutil.Streams) *cobra.Command {
	var opts restoreOptions
	cmd := &cobra.Command{
		Use: "restore FILE|DESTINATION", Short: "Create the data directory of a new cluster from a backup",
		Long: "Create the data directory of a new cluster from a backup. The cluster has the keys,\n" +
			"leases and settings of the backup. It has a new cluster ID, so that members of the\n" +
			"old cluster cannot join it.\n\n" +
			"FILE can be compressed or encrypted; - means standard input. DESTINATION is that of\n" +
			"'concord backup schedule'. The command restores its newest state, or the state at --at.\n\n" +
			"The new cluster has one member. Start it with the settings of the old cluster, including\n" +
			"its secret and its cluster name or all its peers. Then start the other members with\n" +
			"empty directories, and they join.\n\n" +
			"The revisions of the new cluster start far above the revision of the backup. The old\n" +
			"cluster may have used revisions after the backup, and clients must not see the same\n" +
			"revision with different data. Watches that resume from an old revision fail with\n" +
			"\"compacted\". If nothing was written after the backup, use --bump-revision 0 to continue\n" +
			"with the current and the old revisions of the backup.",
		Example: "  concord backup restore monday.backup --data-dir data\n" +
			"  concord backup restore backups --at 14:05 --data-dir data",
		Args:        cobra.ExactArgs(1),
		Annotations: cmdutil.Properties(cmdutil.SingleValue("cluster-id", "data-dir", "s3-ca", "s3-credentials")),
	}
	cmd.Flags().StringVar(&opts.dataDir, "data-dir", "", "directory to create; it must be empty or not exist")
	flagvalue.WritesPath(cmd.Flags(), "data-dir")
	cmd.Flags().StringVar(&opts.name, "name", "n1", "name of the member")
	cmd.Flags().StringSliceVar(&opts.peers, "peers", nil, "name and peer address of this member, as NAME=HOST:PORT")
	opts.source.AddRestoreFlags(cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		opts.hasName = cmd.Flags().Changed("name")
		return runBackupRestore(std, opts, args[0])
	}
	return cmd
}

func runBackupRestore(std cmdutil.Streams, opts restoreOptions, file string) error {
	if opts.dataDir == "" {
		return usererr.Usagef("missing flag --data-dir")
	}
	if err := flagvalue.CheckMemberName(opts.name); err != nil {
		return err
	}
	peers, err := flagvalue.ParsePeers(opts.peers)
	if err != nil {
		return err
	}
	self := kv.Member{Name: opts.name}
	if addr := peers[opts.name]; addr != "" {
		self.PeerAddrs = []string{addr}
	} else if len(peers) > 0 {
		return usererr.Usagef("--peers does not contain this member, %s: add %s=HOST:PORT", opts.name, opts.name)
	}
	dir, err := filepath.Abs(opts.dataDir)
	if err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	restored, err := backupinput.Restore(std, &opts.source, file, dir, self)
	if err != nil {
		return err
	}
	// The directory may be meant for 'concord etcd', whose old unit could still start etcd.
	if err := backup.KeepEtcdOut(dir); err != nil {
		fmt.Fprintf(std.Err, "warning: etcd would start without data in this directory: %v\n", err)
	}
	flags := "--data-dir " + quote.Shell(opts.dataDir)
	if opts.hasName { // otherwise the old settings have the name
		flags = "--name " + quote.Shell(opts.name) + " " + flags
	}
	// Print no complete command, because a backup lacks the settings of the members. Without the
	// peers and the secret, the member would not notice a second cluster.
	fmt.Fprintf(std.Err, "%s contains cluster %v with one member and %d keys at revision %d.\n"+
		"Start the member with the settings of the old cluster, including its secret and its cluster name or all its peers, "+
		"and with: %s\n"+
		"When it runs, start all other members with empty data directories; with 'concord etcd', each after 'etcdctl member add'. "+
		"A second restore, or a copy of this directory, would create a second cluster.\n",
		opts.dataDir, restored.Cluster, restored.Status.Keys, restored.Status.Revision, flags)
	return nil
}
