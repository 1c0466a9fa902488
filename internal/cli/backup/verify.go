package backup

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/cli/backupinput"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/daemon/backupsource"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/kv"
)

func newBackupVerifyCommand(std cmdutil.Streams) *cobra.Command {
	printer := cmdutil.NewPrinter(std)
	var opts backupsource.Options
	cmd := &cobra.Command{
		Use: "verify FILE|DESTINATION", Aliases: []string{"status"}, Short: "Verify a backup, or the scheduled backups of a cluster",
		Long: "Verify the checksums of a backup file. If FILE is -, the backup is read from standard input.\n\n" +
			"DESTINATION is that of 'concord backup schedule'. The command loads each full backup,\n" +
			"applies the uploaded log entries, and compares the state hashes with those of the cluster.\n" +
			"It needs as much memory as a member. With --at, it rebuilds only the state at that time.",
		Example: "  concord backup verify monday.backup\n  concord backup verify backups", Args: cobra.ExactArgs(1),
		Annotations: cmdutil.Properties(cmdutil.SingleValue("cluster-id", "s3-ca", "s3-credentials")),
	}
	opts.AddStateFlags(cmd.Flags())
	printer.AddOutputFlag(cmd, cmdutil.ResultFormats...)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		defer childprocess.ExitOnSignal(nil)()
		if backupsource.IsDestination(args[0]) {
			return verifyDestination(context.WithoutCancel(cmd.Context()), printer, &opts, args[0])
		}
		return verifyFile(printer, &opts, args[0])
	}
	return cmd
}

func verifyFile(printer *cmdutil.Printer, opts *backupsource.Options, name string) error {
	f, err := opts.OpenBackup(backupinput.Streams(printer.Streams), "verify", name)
	if err != nil {
		return err
	}
	defer f.Close()
	var meta backup.Meta
	err = f.Read(func(content io.Reader) (err error) {
		meta, err = backup.Verify(content)
		return err
	})
	if err != nil {
		return err
	}
	cluster := kv.ClusterID(meta.Cluster)
	return printer.PrintValue(map[string]any{
		"file": name, "cluster": cluster.String(), "index": meta.Index, "term": meta.Term, "state_bytes": meta.Size,
	}, fmt.Sprintf("%s is valid: cluster %v at log index %d, %d bytes of state", f.Name, cluster, meta.Index, meta.Size))
}

func verifyDestination(ctx context.Context, printer *cmdutil.Printer, opts *backupsource.Options, location string) error {
	at, err := opts.Moment()
	if err != nil {
		return err
	}
	r, count, err := opts.OpenSeries(ctx, backupinput.Streams(printer.Streams), "verify", location, at)
	if err != nil {
		return err
	}
	var b *series.Rebuilt
	if at.IsZero() {
		b, err = r.Verify(ctx)
	} else {
		b, err = r.Rebuild(ctx, at)
	}
	count.End()
	if err != nil {
		return backupsource.Explain(err)
	}
	defer b.Close()
	if len(b.Skipped) > 0 {
		return usererr.WithHint(b.Skipped[0], "An older full backup can still restore the state of "+backupsource.FormatTime(b.Time)+".")
	}
	if b.Locked > 0 {
		fmt.Fprintf(printer.Err, "warning: older full backups that need another key were not verified: %d; add their key with --identity\n",
			b.Locked)
	}
	backupsource.WarnAboutTimes(printer.Err, b)
	warnAboutGaps(printer.Err, r.Series)
	index, hash := b.Hash()
	s := b.Status()
	return printer.PrintValue(map[string]any{
		"destination": r.Store.String(), "cluster": r.Series.Cluster.String(), "time": b.Time.UTC().Format(time.RFC3339Nano),
		"revision": s.Revision, "keys": s.Keys, "index": index, "term": b.Term(), "hash": strconv.FormatUint(hash, 16),
	}, fmt.Sprintf("%v is valid: cluster %v at %s has %d keys at revision %d, and the state hash is equal",
		r.Store, r.Series.Cluster, backupsource.FormatTime(b.Time), s.Keys, s.Revision))
}
