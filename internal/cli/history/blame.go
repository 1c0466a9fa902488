package history

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/history"
	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/kv"
)

// NewBlameCommand returns the command 'concord blame'.
func NewBlameCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var keys cmdutil.RangeFlags
	cmd := &cobra.Command{
		Use: "blame KEY", Short: "Show the time and the author of the current value of keys", Args: cobra.ExactArgs(1),
		Long: "Show the revision, the time and the author of the last change of each current key. They are\n" +
			"unknown if the change is older than the history. If no key exists, the exit code is 3.",
		Example: "  concord blame app/port\n  concord blame --prefix app/",
	}
	keys.AddFlags(cmd)
	return env.Command(cmd, []string{"table", "json", "jsonl"}, func(ctx context.Context, args []string) (err error) {
		r := history.BlameRequest{Limit: kv.MaxHistoryLimit}
		if r.Key, r.End, err = selectKeys(&keys, args); err != nil {
			return err
		}
		return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
			var all history.BlameResult
			for more := true; more; more = r.Start != nil {
				page, err := history.Blame(ctx, c, r)
				if err != nil {
					return err
				}
				all.Revision, all.Keys, all.Gaps, r.Start = page.Revision, append(all.Keys, page.Keys...), mergeGaps(all.Gaps, page.Gaps), page.Next
				all.Hidden += page.Hidden
			}
			printReserved(env.Err, all.Hidden)
			if len(all.Keys) == 0 {
				env.NoteNoKeys(r.Key, r.End)
				return usererr.WithHint(fmt.Errorf("%s: %w", cmdutil.RangeText(r.Key, r.End), kv.ErrKeyNotFound),
					"--prefix selects all keys that start with KEY. 'concord history' also lists deleted keys.")
			}
			defer cmdutil.PrintGaps(env.Err, all.Gaps)
			return printBlame(&env.Printer, &all)
		})
	})
}

func printBlame(printer *cmdutil.Printer, b *history.BlameResult) error {
	switch printer.Format {
	case "json":
		return output.PrintJSON(printer.Out, wire.FromBlame(b))
	case "jsonl":
		return output.PrintJSONLines(printer.Out, wire.FromBlame(b).Keys)
	}
	rows := make([][]string, len(b.Keys))
	for i, k := range b.Keys {
		rows[i] = []string{output.Printable(k.Key), fmt.Sprint(k.Revision), "unknown", "unknown", "-", "-"}
		if r := k.Record; r != nil {
			copy(rows[i][2:], []string{cmdutil.LocalTime(r.Time), authorText(&r.Author), sourceText(&r.Author), output.OrDash(noteText(&r.Author))})
		}
	}
	return output.PrintTable(printer.Out, []string{"KEY", "REVISION", "TIME", "AUTHOR", "SOURCE", "MESSAGE"}, rows)
}
