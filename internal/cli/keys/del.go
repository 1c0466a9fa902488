package keys

import (
	"bytes"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/cli/withlock"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

type delOptions struct {
	keys      cmdutil.RangeFlags
	all, prev bool
	ifRev     revisionCondition
	lock      withlock.Condition
}

// NewDelCommand returns the command 'concord del'.
func NewDelCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts delOptions
	cmd := &cobra.Command{
		Use: "del KEY", Short: "Delete a key, or several keys", SuggestFor: []string{"delete", "remove", "rm"},
		Long: "Delete a key, or several keys, and print the number of deleted keys. If no key was\n" +
			"deleted, the exit code is 3.\n\n" +
			"On a terminal, the command displays the first keys and asks before it deletes several.",
		Example: "  concord del greeting\n  concord del --prefix svc/old/\n  concord del svc/a --to svc/f",
		Args: func(cmd *cobra.Command, args []string) error {
			if opts.all && len(args) == 0 {
				return nil
			}
			return cobra.RangeArgs(1, 2)(cmd, args)
		},
		Annotations: cmdutil.Properties(cmdutil.WritesKeys, cmdutil.AnyMember),
	}
	flags := cmd.Flags()
	opts.keys.AddFlags(cmd)
	flags.BoolVar(&opts.all, "all", false, "delete all keys; permits an empty --prefix")
	flags.BoolVar(&opts.prev, "prev", false, "print the deleted keys and values")
	flags.Var(&opts.ifRev, "if-rev", "delete only if the last change of KEY has this revision")
	opts.lock.AddFlag(flags)
	env.AddYesFlag(flags)
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error { return runDel(ctx, env, &opts, args) })
}

func runDel(ctx context.Context, env *cmdutil.Env, opts *delOptions, args []string) error {
	if len(args) == 0 {
		args, opts.keys.Prefix = []string{""}, true // --all
	}
	op := kv.Op{Kind: kv.OpDelete, PrevKV: opts.prev}
	var err error
	if op.Key, op.End, err = opts.keys.RangeToDelete(args, opts.all); err != nil {
		return err
	}
	compare, err := writeConditions(op.Key, false, opts.ifRev)
	if err != nil {
		return err
	}
	if bytes.HasPrefix(op.Key, []byte(kv.ReservedPrefix)) {
		ctx = keyclass.Intervention(ctx, "deletion of reserved keys")
	}
	return runWrite(ctx, env, &opts.lock, "delete", kv.Txn{Compare: compare, Success: []kv.Op{op}}, func(res kv.TxnResult) error {
		if res.Ops[0].Deleted == 0 {
			env.NoteNoKeys(op.Key, op.End)
		}
		return printDel(&env.Printer, res)
	})
}

func printDel(printer *cmdutil.Printer, res kv.TxnResult) error {
	deleted := res.Ops[0]
	if printer.Format == "json" {
		out := map[string]any{"revision": int64(res.Revision), "deleted": deleted.Deleted}
		if len(deleted.Prev) > 0 {
			prev := make([]output.JSONKeyValue, len(deleted.Prev))
			for i := range deleted.Prev {
				prev[i] = output.ToJSONKeyValue(&deleted.Prev[i], res.Time, true)
			}
			out["prev"] = prev
		}
		if err := output.PrintJSON(printer.Out, out); err != nil {
			return err
		}
	} else {
		if _, err := fmt.Fprintln(printer.Out, deleted.Deleted); err != nil {
			return err
		}
		for i := range deleted.Prev {
			if _, err := fmt.Fprintf(printer.Out, "%s\n%s\n", quote.OneLine(deleted.Prev[i].Key), deleted.Prev[i].Value); err != nil {
				return err
			}
		}
	}
	if deleted.Deleted == 0 {
		return clierr.Exit(clierr.ExitNotFound)
	}
	return nil
}
