package backup

import (
	"context"
	"fmt"
	"io"
	"os"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/backup/destination"
	"github.com/concord-kv/concord/internal/backup/series"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/daemon/backupsource"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/childprocess"
)

func newBackupListCommand(std cmdutil.Streams) *cobra.Command {
	printer := cmdutil.NewPrinter(std)
	var opts backupsource.Options
	cmd := &cobra.Command{
		Use: "ls DESTINATION", Aliases: []string{"list"}, Short: "List the periods that scheduled backups can restore",
		Long: "List the periods that can be restored from a destination, such as that of\n" +
			"'concord backup schedule'. Each time from FROM to TO is a valid value of --at.\n\n" +
			"The command reads only the names of the objects. 'concord backup verify' reads their content.",
		Example: "  concord backup ls backups", Args: cobra.ExactArgs(1),
		Annotations: cmdutil.Properties(cmdutil.SingleValue("cluster-id", "s3-ca", "s3-credentials")),
	}
	opts.AddStoreFlags(cmd.Flags())
	printer.AddOutputFlag(cmd, cmdutil.TableFormats...)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		defer childprocess.ExitOnSignal(nil)()
		return runBackupList(context.WithoutCancel(cmd.Context()), printer, &opts, args[0])
	}
	return cmd
}

type listedPeriod struct {
	Cluster   string    `json:"cluster"`
	Branch    int       `json:"branch"`
	From      time.Time `json:"from"`
	To        time.Time `json:"to"`
	Fulls     int       `json:"full_backups"`
	Bytes     int64     `json:"bytes"`
	Encrypted bool      `json:"encrypted"` // all objects are encrypted

	label, encryption string
}

func runBackupList(ctx context.Context, printer *cmdutil.Printer, opts *backupsource.Options, location string) error {
	if _, err := os.Stat(location); err != nil && !destination.IsURL(location) {
		return fmt.Errorf("list backups: %w", err)
	}
	if !backupsource.IsDestination(location) {
		return usererr.Usage(fmt.Errorf("%s is not a directory", location), "'concord backup verify' describes a single backup.")
	}
	_, all, branch, err := opts.List(ctx, location)
	if err != nil {
		return err
	}
	listed := []listedPeriod{}
	for _, b := range all {
		for _, s := range b {
			if branch == backupsource.AnyBranch || branch == s.Branch {
				listed = append(listed, listPeriods(b, s)...)
				backupsource.WarnAboutBranch(printer.Err, b, s)
				warnAboutGaps(printer.Err, s)
			}
		}
	}
	switch printer.Format {
	case "json":
		return output.PrintJSON(printer.Out, listed)
	case "jsonl":
		return output.PrintJSONLines(printer.Out, listed)
	case "value":
		for _, p := range listed {
			fmt.Fprintln(printer.Out, p.label, p.From.Format(time.RFC3339Nano), p.To.Format(time.RFC3339Nano))
		}
		return nil
	}
	var rows [][]string
	for _, p := range listed {
		rows = append(rows, []string{
			p.label, backupsource.FormatTime(p.From), backupsource.FormatTime(p.To),
			strconv.Itoa(p.Fulls), output.FormatBytes(p.Bytes), p.encryption,
		})
	}
	return output.PrintTable(printer.Out, []string{"CLUSTER", "FROM", "TO", "FULL BACKUPS", "SIZE", "ENCRYPTED"}, rows)
}

func listPeriods(b series.Branches, s *series.Series) (listed []listedPeriod) {
	periods, _ := s.Periods()
	for _, p := range periods {
		encryption := "no"
		if p.Encrypted {
			encryption = map[bool]string{true: "partly", false: "yes"}[p.Plain]
		}
		listed = append(listed, listedPeriod{
			s.Cluster.String(), s.Branch, p.From, p.To, p.Fulls, p.Size, !p.Plain, backupsource.Label(b, s), encryption,
		})
	}
	return listed
}

func warnAboutGaps(stderr io.Writer, s *series.Series) {
	if _, lost := s.Periods(); len(lost) > 0 {
		fmt.Fprintf(stderr, "warning: cluster %v has uploads that follow a gap and cannot be restored: %d between %s and %s\n",
			s.Cluster, len(lost), backupsource.FormatTime(lost[0].From), backupsource.FormatTime(lost[len(lost)-1].To))
	}
}
