package backup

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/cli/backupinput"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/daemon/backupsource"
	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/kv"
)

func newBackupDumpCommand(std cmdutil.Streams) *cobra.Command {
	var source backupsource.Options
	cmd := &cobra.Command{
		Use: "dump FILE|DESTINATION", Short: "Print the keys of a backup for 'concord load'", Args: cobra.ExactArgs(1),
		Long: "Print the keys of a backup file, or of the state of a destination at --at, in the format of\n" +
			"'concord dump -o jsonl'. 'concord load' writes these lines to a running cluster.\n\n" +
			"The command starts no member, but needs as much memory as one. If no key has the prefix,\n" +
			"the exit code is 3.",
		Example:     "  concord backup dump monday.backup --prefix app/\n  concord backup dump backups --prefix app/ --at 14:05 > app.jsonl",
		Annotations: cmdutil.Properties(cmdutil.SingleValue("cluster-id", "prefix", "s3-ca", "s3-credentials")),
	}
	prefix := cmd.Flags().String("prefix", "", "print only the keys that start with this prefix")
	source.AddStateFlags(cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		defer childprocess.ExitOnSignal(nil)()
		if err := cmdutil.CheckKey("value of --prefix", *prefix); err != nil {
			return err
		}
		selected, err := source.Select(context.WithoutCancel(cmd.Context()), backupinput.Streams(std), "dump", args[0])
		if err != nil {
			return err
		}
		defer selected.Close()
		state, err := selected.Load()
		if err != nil {
			return err
		}
		defer state.Close()
		if selected.Summary != "" {
			fmt.Fprintln(std.Err, "read", selected.Summary)
		}
		return printKeys(std.Out, state, []byte(*prefix))
	}
	return cmd
}

// dumpPage is the number of keys that a dump reads from the backup in one batch.
const dumpPage = 1000

func printKeys(w io.Writer, state *backup.State, prefix []byte) error {
	view := state.View()
	defer view.Close()
	out, rest, found := bufio.NewWriter(w), pager.Prefix(prefix), false
	rest.Limit, rest.NoCount = dumpPage, true
	for more := true; more; {
		page, err := view.Range(&rest)
		if err != nil {
			return err
		}
		more = page.More
		if more {
			rest.Key = append(slices.Clone(page.KVs[len(page.KVs)-1].Key), 0)
		}
		for _, k := range cmdutil.WithoutReserved(page.KVs, prefix) {
			found = true
			if err := output.PrintJSONLine(out, output.ToJSONKeyValue(&k, view.Time, true)); err != nil {
				return err
			}
		}
	}
	if !found {
		return kv.Errorf(kv.NotFound, "the backup has no keys that start with %q", prefix)
	}
	return out.Flush()
}
