package keys

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/cli/withlock"
	"github.com/concord-kv/concord/internal/input/flagvalue"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

type putOptions struct {
	ttl      flagvalue.TTL
	lease    leaseID
	prev     bool
	ifAbsent bool
	ifRev    revisionCondition
	lock     withlock.Condition
}

// NewPutCommand returns the command 'concord put'.
func NewPutCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts putOptions
	cmd := &cobra.Command{
		Use: "put KEY [VALUE]", Short: "Write a key", SuggestFor: []string{"set", "write"},
		Long: "Write a key. Without VALUE, or if VALUE is -, the value is read from standard\n" +
			"input. If a condition is not met, nothing is written and the exit code is 4.",
		Example: "  concord put greeting hello\n  concord put cert < cert.pem\n" +
			"  concord put lock me --if-absent --ttl 30s\n  concord put config v2 --if-rev 17",
		Args:        cobra.RangeArgs(1, 2),
		Annotations: cmdutil.Properties(cmdutil.WritesKeys, cmdutil.AnyMember),
	}
	flags := cmd.Flags()
	flags.Var(&opts.ttl, "ttl", "delete the key after this time, unless it is written again; 0 means never")
	flags.Var(&opts.lease, "lease", "attach the key to this lease")
	flags.BoolVar(&opts.prev, "prev", false, "print the previous value")
	flags.BoolVar(&opts.ifAbsent, "if-absent", false, "write only if the key does not exist")
	flags.Var(&opts.ifRev, "if-rev", "write only if the last change of the key has this revision; 0 means that the key does not exist")
	opts.lock.AddFlag(flags)
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		if err := cmdutil.CheckKeys(flags, 0, 1); err != nil {
			return err
		}
		return runPut(ctx, env, opts, args)
	})
}

func runPut(ctx context.Context, env *cmdutil.Env, opts putOptions, args []string) error {
	op := kv.Op{Kind: kv.OpPut, Key: []byte(args[0]), TTL: time.Duration(opts.ttl), Lease: kv.LeaseID(opts.lease), PrevKV: opts.prev}
	if len(args) == 2 && args[1] != "-" {
		op.Value = []byte(args[1])
		noteFileName(env.Err, args[1])
	} else {
		value, err := readValue(env.Streams)
		if err != nil {
			return err
		}
		if len(value) == 0 && len(args) == 1 { // for example, an unset variable in a script
			return usererr.Usage(
				fmt.Errorf("missing argument VALUE for key %s, and standard input is empty; nothing was written", args[0]),
				"To write an empty value, specify '' or -.",
			)
		}
		op.Value = value
	}
	compare, err := writeConditions(op.Key, opts.ifAbsent, opts.ifRev)
	if err != nil {
		return err
	}
	err = runWrite(ctx, env, &opts.lock, "put", kv.Txn{Compare: compare, Success: []kv.Op{op}}, func(res kv.TxnResult) error {
		return cmdutil.PrintPut(&env.Printer, res)
	})
	if errors.Is(err, kv.ErrLeaseNotFound) {
		err = fmt.Errorf("lease %s: %w", op.Lease, err)
	}
	return err
}

// noteFileName prints a note if value has the form @FILE, with which Consul and curl read a file.
func noteFileName(w io.Writer, value string) {
	path, marked := strings.CutPrefix(value, "@")
	if !marked {
		return
	}
	if info, err := os.Stat(path); err == nil && !info.IsDir() {
		fmt.Fprintf(w, "note: the value is the text %s; to store the content of the file, write < %s instead\n",
			output.Printable([]byte(value)), quote.Shell(quote.OneLine(path)))
	}
}

func readValue(std cmdutil.Streams) ([]byte, error) {
	if output.IsTerminal(std.In) {
		fmt.Fprintln(std.Err, "Enter the value. Ctrl-D at the start of a line ends the input.")
	}
	count := output.NewProgress(std.Err, "read the value", "bytes", 0)
	defer count.End()
	value, err := io.ReadAll(io.TeeReader(std.In, count))
	if err != nil {
		return nil, fmt.Errorf("read the value from standard input: %w", err)
	}
	return value, nil
}

// runWrite runs a transaction with one operation and prints the result. It returns
// ErrConflict if the comparison in t is false.
func runWrite(
	ctx context.Context, env *cmdutil.Env, lock *withlock.Condition, verb string, t kv.Txn, print func(kv.TxnResult) error,
) error {
	return env.WithStore(ctx, func(ctx context.Context, s kv.Store) error {
		if err := confirmDelete(ctx, env, s, t.Success...); err != nil {
			return err
		}
		locked, err := lock.Store(s)
		if err != nil {
			return err
		}
		res, err := locked.Txn(ctx, t)
		if err != nil {
			return err
		}
		if !res.Succeeded {
			return fmt.Errorf("%s %s: %w", verb, output.Printable(t.Success[0].Key), clierr.ErrConflict)
		}
		if output.IsTerminal(env.Err) { // the warnings cost another request, so scripts do not get them
			env.WarnOfViolations(ctx, s, t.Success)
		}
		if err := print(res); err != nil || t.Success[0].Kind != kv.OpDelete {
			return err
		}
		env.HintUndo(ctx, s, res.Revision)
		return nil
	})
}

// writeConditions returns the comparison for --if-absent or --if-rev, or nil without
// these flags.
func writeConditions(key []byte, ifAbsent bool, ifRev revisionCondition) ([]kv.Compare, error) {
	switch {
	case ifAbsent && ifRev.isSet:
		return nil, usererr.Usagef("--if-absent and --if-rev cannot be combined")
	case ifAbsent:
		return []kv.Compare{{Key: key, Target: kv.CompareCreate, Relation: kv.Equal}}, nil
	case ifRev.isSet:
		return []kv.Compare{{Key: key, Target: kv.CompareMod, Relation: kv.Equal, Number: int64(ifRev.revision)}}, nil
	}
	return nil, nil
}
