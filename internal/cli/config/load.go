package config

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/config/configfile/load"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/kv"
)

const loadHelp = `Write keys from a file with one JSON object per line, for example:

  {"key":"app/port","value":"8080"}

'concord dump -o jsonl' and 'concord get -o jsonl' print such lines. Bytes that are not
UTF-8 are in the fields key_base64 and value_base64, in base64. If a value is not a text
but, for example, an object, it is stored as JSON. The fields lease and ttl_ms are optional.

The file can also be the output of 'consul kv export'. The flags of its keys are not stored.

The command first checks the whole file. If a line is invalid, it reports the line and
writes nothing. Then it writes the keys with many transactions, so the keys have different
revisions. After an interruption, run the same command again: it continues after the last
written line, and repeats the lines whose keys were deleted or changed in the meantime. If the
lines come from a pipe, the command cannot check them first, and cannot continue.`

type loadOptions struct {
	prefix       string
	ignoreLeases bool
}

// NewLoadCommand returns the command 'concord load'.
func NewLoadCommand(std cmdutil.Streams) *cobra.Command {
	env := cmdutil.NewEnv(std)
	var opts loadOptions
	cmd := &cobra.Command{
		Use: "load FILE", Short: "Write any number of keys from JSON lines or an export of Consul",
		Long: loadHelp, Args: cobra.ExactArgs(1),
		Example:     "  concord load keys.jsonl\n  concord dump -o jsonl | concord load - --endpoints 10.0.0.1:2379",
		Annotations: cmdutil.Properties(cmdutil.WritesKeys, cmdutil.SingleValue("add-prefix")),
	}
	cmd.Flags().StringVar(&opts.prefix, "add-prefix", "", "add this prefix to all keys")
	cmd.Flags().BoolVar(&opts.ignoreLeases, "ignore-leases", false, "write keys with a lease as permanent keys")
	return env.Command(cmd, cmdutil.ResultFormats, func(ctx context.Context, args []string) error {
		if err := cmdutil.CheckKey("value of --add-prefix", opts.prefix); err != nil {
			return err
		}
		in := env.In
		if args[0] != "-" {
			f, closeFile, err := childprocess.OpenInput(args[0])
			if err != nil {
				return err
			}
			defer closeFile()
			in = f
		}
		return env.WithStore(ctx, func(ctx context.Context, s kv.Store) error { return runLoad(ctx, &env.Printer, s, in, &opts, args[0]) })
	})
}

func runLoad(ctx context.Context, printer *cmdutil.Printer, s kv.Store, in io.Reader, opts *loadOptions, name string) error {
	r := load.Request{Prefix: opts.prefix, IgnoreLeases: opts.ignoreLeases}
	r.Skip = skipEndedLeases(s, printer.Err)
	var lines int64
	if file, ok := in.(*os.File); ok && isRegular(file) {
		start, err := file.Seek(0, io.SeekCurrent)
		if err != nil {
			return err
		}
		if lines, r.ID, err = load.Check(ctx, file, opts.prefix); errors.As(err, new(*load.LineError)) {
			return loadError(name, err, "Correct the line. Nothing was written.")
		} else if err != nil {
			return loadError(name, err, "Nothing was written.")
		}
		if _, err := file.Seek(start, io.SeekStart); err != nil {
			return err
		}
		_, err = s.Range(ctx,
			kv.Range{Key: []byte(kv.ReservedPrefix + "load/" + r.ID), End: kv.Prefix([]byte(kv.ReservedPrefix + "load/" + r.ID))})
		if err != nil && kv.CodeOf(err) == kv.PermissionDenied {
			fmt.Fprintf(printer.Err,
				"note: without permission for the keys %sload/*, the command cannot continue after an interruption\n", kv.ReservedPrefix)
			r.ID = ""
		} else if err != nil {
			return err
		}
	}
	count := output.NewProgress(printer.Err, "load", "lines", lines)
	defer count.End()
	r.Progress = count
	sum, err := load.Run(ctx, s, in, r)
	if err != nil {
		written, next := fmt.Sprintf("%d lines were written. ", sum.Written), "Run the same command again to continue."
		if sum.Written == 1 {
			written = "1 line was written. "
		}
		if errors.As(err, new(*load.LineError)) { // the same command would fail again
			next = "Correct the line, and run the command again."
		} else if r.ID == "" {
			next = "The same command starts again at the first line."
		}
		return loadError(name, err, written+next)
	}
	return printLoad(printer, &sum)
}

// skipEndedLeases returns a function that reports whether to skip a key because its lease no longer
// exists. The lock keys in a backup are an example. The function prints each skipped key.
func skipEndedLeases(s kv.Leaser, stderr io.Writer) func(context.Context, *kv.Op) bool {
	ended := map[kv.LeaseID]bool{0: false}
	return func(ctx context.Context, op *kv.Op) bool {
		if _, known := ended[op.Lease]; !known {
			_, err := s.TimeToLive(ctx, op.Lease, false) // the write reports other errors
			ended[op.Lease] = errors.Is(err, kv.ErrLeaseNotFound)
		}
		if ended[op.Lease] {
			fmt.Fprintf(stderr, "skipped: %s, because its lease does not exist\n", output.Printable(op.Key))
		}
		return ended[op.Lease]
	}
}

func printLoad(printer *cmdutil.Printer, sum *load.Summary) error {
	if sum.Lines == 0 {
		fmt.Fprintln(printer.Err, "warning: the input contains no keys; check that the export succeeded with a token that can read them")
	}
	if sum.Flagged > 0 {
		fmt.Fprintf(printer.Err, "warning: Concord does not store the flags of %s of Consul\n", output.Count(int(sum.Flagged), "key"))
	}
	if printer.Format == "json" {
		return output.PrintJSON(printer.Out, map[string]int64{
			"lines": sum.Lines, "written": sum.Written, "continued": sum.Continued, "reserved": sum.Reserved, "skipped": sum.Skipped,
		})
	}
	text := fmt.Sprintf("OK, %s written", output.Count(int(sum.Written), "line"))
	if sum.Continued > 0 {
		text += fmt.Sprintf(", and %d by an earlier import", sum.Continued)
	}
	if sum.Skipped > 0 {
		text += fmt.Sprintf("; %d skipped, which --ignore-leases writes as permanent keys", sum.Skipped)
	}
	if sum.Reserved > 0 {
		text += fmt.Sprintf("; %d ignored, because their keys start with %s", sum.Reserved, kv.ReservedPrefix)
	}
	fmt.Fprintln(printer.Err, text)
	return nil
}

// loadError adds the file name and a hint to err. An invalid line in the file is a usage error.
func loadError(name string, err error, hint string) error {
	if name == "-" {
		name = "standard input"
	}
	err = fmt.Errorf("%s: %w", name, err)
	if line := (*load.LineError)(nil); errors.As(err, &line) {
		if errors.Is(err, kv.ErrLeaseNotFound) {
			hint += " --ignore-leases writes such keys as permanent keys."
		}
		return usererr.Usage(err, hint)
	}
	return usererr.WithHint(err, hint)
}

func isRegular(f *os.File) bool {
	info, err := f.Stat()
	return err == nil && info.Mode().IsRegular()
}
