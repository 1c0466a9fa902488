package keys

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/cli/withlock"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/internal/text/textfile"
	"github.com/concord-kv/concord/kv"
)

const txnHelp = `Run a transaction from FILE or standard input. The format is that of etcdctl, with
three blocks that are separated by blank lines:

  1. comparisons
  2. operations to run if all comparisons are true
  3. operations to run otherwise

For example:

  mod("config") = "17"

  put config v2
  del config/old --prefix

  get config

A comparison is value, version, create, mod or lease, with a key in parentheses,
followed by =, !=, < or >, and a value. The operations are:

  put KEY VALUE [--ttl DURATION] [--lease ID]
  get KEY [--to END] [--prefix]
  del KEY [--to END] [--prefix]

Use single or double quotes for words with spaces. Lines that start with # are
comments. A block that is empty on purpose must contain a comment.

The first line of the output is SUCCESS if all comparisons were true, otherwise
FAILURE. After FAILURE the exit code is 4.`

// NewTxnCommand returns the command 'concord txn'.
func NewTxnCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	cmd := &cobra.Command{
		Use: "txn [FILE]", Short: "Run several operations atomically, with conditions",
		Long: txnHelp, Args: cobra.MaximumNArgs(1),
		Annotations: cmdutil.Properties(cmdutil.WritesKeys, cmdutil.AnyMember),
	}
	var lock withlock.Condition
	lock.AddFlag(cmd.Flags())
	env.AddYesFlag(cmd.Flags())
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error { return runTxn(ctx, env, &lock, args) })
}

func runTxn(ctx context.Context, env *cmdutil.Env, lock *withlock.Condition, args []string) error {
	in := env.In
	if len(args) == 1 && args[0] != "-" {
		f, closeFile, err := childprocess.OpenInput(args[0])
		if err != nil {
			return fmt.Errorf("read the transaction: %w", err)
		}
		defer closeFile()
		in = f
	}
	text, err := io.ReadAll(in)
	if err != nil {
		return fmt.Errorf("read the transaction: %w", err)
	}
	t, err := parseTxn(textfile.Decode(text))
	if err != nil {
		hint := "'concord txn --help' describes the format."
		if own := usererr.UsageHint(err); own != "" {
			hint = own
		}
		return usererr.Usage(err, hint)
	}
	return env.WithStore(ctx, func(ctx context.Context, s kv.Store) error {
		if err := confirmDelete(ctx, env, s, slices.Concat(t.Success, t.Failure)...); err != nil {
			return err
		}
		s, err := lock.Store(s)
		if err != nil {
			return err
		}
		res, err := s.Txn(ctx, t)
		if err != nil {
			return err
		}
		if err := printTxn(&env.Printer, res); err != nil {
			return err
		}
		if !res.Succeeded {
			return clierr.Exit(clierr.ExitConflict)
		}
		return nil
	})
}

func printTxn(printer *cmdutil.Printer, res kv.TxnResult) error {
	if printer.Format == "json" {
		ops := make([]any, len(res.Ops))
		for i := range res.Ops {
			ops[i] = jsonOpResult(&res.Ops[i], res.Time)
		}
		return output.PrintJSON(printer.Out, map[string]any{
			"succeeded": res.Succeeded, "revision": int64(res.Revision), "results": ops,
		})
	}
	verdict := "SUCCESS"
	if !res.Succeeded {
		verdict = "FAILURE"
	}
	fmt.Fprintln(printer.Out, verdict)
	for i := range res.Ops {
		op := &res.Ops[i]
		switch op.Kind {
		case kv.OpPut:
			fmt.Fprintln(printer.Out, "OK")
		case kv.OpDelete:
			fmt.Fprintln(printer.Out, op.Deleted)
		case kv.OpRange:
			for j := range op.Range.KVs {
				fmt.Fprintf(printer.Out, "%s\n%s\n", quote.OneLine(op.Range.KVs[j].Key), op.Range.KVs[j].Value)
			}
		}
	}
	return nil
}

func jsonOpResult(op *kv.OpResult, now kv.Time) map[string]any {
	out := map[string]any{"op": op.Kind.String()}
	switch op.Kind {
	case kv.OpDelete:
		out["deleted"] = op.Deleted
	case kv.OpRange:
		kvs := make([]output.JSONKeyValue, len(op.Range.KVs))
		for i := range op.Range.KVs {
			kvs[i] = output.ToJSONKeyValue(&op.Range.KVs[i], now, true)
		}
		out["kvs"], out["count"] = kvs, op.Range.Count
	}
	return out
}
