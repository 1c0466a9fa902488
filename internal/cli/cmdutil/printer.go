package cmdutil

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/input/usererr"
	"github.com/concord-kv/concord/internal/text/quote"
	"github.com/concord-kv/concord/kv"
)

// Printer prints the results of one command in the format that its flag --output selects.
type Printer struct {
	Streams
	Format string
	values valueFilter
}

// NewPrinter returns the Printer for a new command that does not connect to a cluster.
func NewPrinter(std Streams) *Printer { return &Printer{Streams: std} }

// PrintValue prints its first argument as JSON if the output format is json or jsonl. Otherwise it
// prints its second argument as a line of text.
func (printer *Printer) PrintValue(result any, value string) error {
	switch printer.Format {
	case "json":
		return output.PrintJSON(printer.Out, result)
	case "jsonl":
		return output.PrintJSONLine(printer.Out, result)
	}
	_, err := fmt.Fprintln(printer.Out, value)
	return err
}

// PrintNames fetches a list of names with the given function, and prints one name per line. JSON
// output puts the list in the given field, as in {"users": [...], "revision": 7}.
func (env *Env) PrintNames(
	ctx context.Context, field string, list func(context.Context, *client.Client) ([]string, kv.Header, error),
) error {
	return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
		names, h, err := list(ctx, c)
		if err != nil {
			return err
		}
		if env.Format == "json" {
			return output.PrintJSON(env.Out, map[string]any{field: append([]string{}, names...), "revision": int64(h.Revision)})
		}
		for _, name := range names {
			if _, err := fmt.Fprintln(env.Out, quote.OneLine(name)); err != nil {
				return err
			}
		}
		return nil
	})
}

// ResultFormats lists the output formats for commands that print a single result. TableFormats
// lists those for commands that print a list.
var (
	ResultFormats = []string{"value", "json"}
	TableFormats  = []string{"table", "json", "jsonl", "value"}
)

// PrintPut prints the result of a transaction with one put.
func PrintPut(printer *Printer, res kv.TxnResult) error {
	prev := res.Ops[0].Prev
	if printer.Format == "json" {
		out := map[string]any{"revision": int64(res.Revision)}
		if len(prev) > 0 {
			out["prev"] = output.ToJSONKeyValue(&prev[0], res.Time, true)
		}
		return output.PrintJSON(printer.Out, out)
	}
	if len(prev) > 0 {
		if _, err := fmt.Fprintf(printer.Out, "%s\n", prev[0].Value); err != nil {
			return err
		}
	}
	fmt.Fprintf(printer.Err, "OK, revision %d\n", res.Revision)
	return nil
}

// AddOutputFlag adds the flag --output to cmd. The first of the supported formats is
// the default.
func (printer *Printer) AddOutputFlag(cmd *cobra.Command, formats ...string) {
	cmd.Flags().StringVarP(&printer.Format, "output", "o", formats[0], "output format: "+strings.Join(formats, ", "))
	_ = cmd.Flags().SetAnnotation("output", formatsKey, formats) // the flag exists
	CompleteValues(cmd, "output", formats)
}

const formatsKey = "formats"

// CheckOutputFlag rejects a value of --output that cmd does not support.
func CheckOutputFlag(cmd *cobra.Command) error {
	f := cmd.Flags().Lookup("output")
	if f == nil {
		return nil
	}
	if formats := f.Annotations[formatsKey]; !slices.Contains(formats, f.Value.String()) {
		return usererr.Usagef("invalid value %q for --output: must be %s", f.Value.String(), output.OneOf(formats))
	}
	return nil
}
