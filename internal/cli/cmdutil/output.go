package cmdutil

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
)

// Printer prints the results of one command in the format that its flag --output selects.
type Printer struct {
	Streams
	Format string
}

// NewPrinter returns the Printer for a new command that does not connect to a cluster.
func NewPrinter(std Streams) *Printer { return &Printer{Streams: std} }

// JSONKeyValue is the JSON format of a key. A key or value that is not valid UTF-8 is in the
// field with the suffix Base64 instead.
type JSONKeyValue struct {
	Key            *string `json:"key,omitempty"`
	KeyBase64      string  `json:"key_base64,omitempty"`
	Value          *string `json:"value,omitempty"`
	ValueBase64    string  `json:"value_base64,omitempty"`
	CreateRevision int64   `json:"create_revision,omitempty"`
	ModRevision    int64   `json:"mod_revision,omitempty"`
	Version        int64   `json:"version,omitempty"`
	Lease          string  `json:"lease,omitempty"`
	// TTLMillis is the remaining time of the key's own TTL. Leases do not affect it.
	TTLMillis int64 `json:"ttl_ms,omitempty"`
}

// ToJSONKeyValue converts k, which was read at the time now. It omits the value unless values is true.
func ToJSONKeyValue(k *kv.KeyValue, now kv.Time, values bool) JSONKeyValue {
	out := JSONKeyValue{
		CreateRevision: int64(k.CreateRevision), ModRevision: int64(k.ModRevision), Version: k.Version,
	}
	out.Key, out.KeyBase64 = JSONText(k.Key)
	if values {
		out.Value, out.ValueBase64 = JSONText(k.Value)
	}
	if k.Lease != 0 {
		out.Lease = k.Lease.String()
	}
	if k.Expires != 0 && now != 0 {
		out.TTLMillis = max(1, int64(k.Expires-now))
	}
	return out
}

// JSONText returns b as text if it is valid UTF-8, and otherwise in base64.
func JSONText(b []byte) (text *string, encoded string) {
	if utf8.Valid(b) {
		s := string(b)
		return &s, ""
	}
	return nil, base64.StdEncoding.EncodeToString(b)
}

// PrintJSON writes v as indented JSON.
func PrintJSON(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

// PrintJSONLine writes v as JSON in one line.
func PrintJSONLine(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}

// PrintJSONLines writes each item as JSON in one line.
func PrintJSONLines[T any](w io.Writer, items []T) error {
	for _, item := range items {
		if err := PrintJSONLine(w, item); err != nil {
			return err
		}
	}
	return nil
}

// PrintValue prints the parameter result as JSON if the output format is json or jsonl. Otherwise
// it prints the parameter value as a line of text.
func (printer *Printer) PrintValue(result any, value string) error {
	switch printer.Format {
	case "json":
		return PrintJSON(printer.Out, result)
	case "jsonl":
		return PrintJSONLine(printer.Out, result)
	}
	_, err := fmt.Fprintln(printer.Out, value)
	return err
}

// PrintTable writes aligned columns. It replaces the unprintable characters in rows.
func PrintTable(w io.Writer, header []string, rows [][]string) error {
	tw := tabwriter.NewWriter(w, 0, 4, 2, ' ', 0)
	fmt.Fprintln(tw, strings.Join(header, "\t"))
	for _, row := range rows {
		for i, cell := range row {
			row[i] = ReplaceUnprintable(cell)
		}
		fmt.Fprintln(tw, strings.Join(row, "\t"))
	}
	return tw.Flush()
}

// OneLine returns a key or name for output with one item per line. It quotes text with line breaks:
// otherwise a script that reads the lines would process the wrong keys.
func OneLine[T string | []byte](text T) string {
	if strings.ContainsAny(string(text), "\r\n") {
		return strconv.Quote(string(text))
	}
	return string(text)
}

// Printable returns b for display, shortened to 80 bytes. It quotes text with
// unprintable characters.
func Printable(b []byte) string {
	const limit = 80
	text, suffix := string(b), ""
	if len(text) > limit {
		text, suffix = text[:limit], fmt.Sprintf("… (%d bytes)", len(b))
		for len(text) > 0 && !utf8.ValidString(text) && len(text) > limit-utf8.UTFMax {
			text = text[:len(text)-1]
		}
	}
	for _, r := range text {
		if r == utf8.RuneError || !unicode.IsPrint(r) {
			return strconv.Quote(text) + suffix
		}
	}
	return text + suffix
}

// OrDash returns text, or "-" for an empty cell of a table.
func OrDash(text string) string {
	if text == "" {
		return "-"
	}
	return text
}

// FormatBytes formats n with at most three digits and a unit, for example 1.5M. It returns "-" if n
// is negative, which means that the size is unknown.
func FormatBytes(n int64) string {
	if n < 0 {
		return "-"
	}
	size, units := float64(n), []string{"B", "K", "M", "G", "T", "P"}
	for size >= 1000 && len(units) > 1 {
		size, units = size/1024, units[1:]
	}
	if size < 10 && units[0] != "B" {
		return fmt.Sprintf("%.1f%s", size, units[0])
	}
	return fmt.Sprintf("%.0f%s", size, units[0])
}

// PrintNames prints the names that the function list returns, one per line. With JSON output, it
// prints an object, and the parameter field is the key of the array of names.
func (env *Env) PrintNames(
	ctx context.Context, field string, list func(context.Context, *client.Client) ([]string, kv.Header, error),
) error {
	return env.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
		names, h, err := list(ctx, c)
		if err != nil {
			return err
		}
		if env.Format == "json" {
			return PrintJSON(env.Out, map[string]any{field: append([]string{}, names...), "revision": int64(h.Revision)})
		}
		for _, name := range names {
			if _, err := fmt.Fprintln(env.Out, OneLine(name)); err != nil {
				return err
			}
		}
		return nil
	})
}

// The output formats of commands that print a single result, and of commands that print
// a list.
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
			out["prev"] = ToJSONKeyValue(&prev[0], res.Time, true)
		}
		return PrintJSON(printer.Out, out)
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
		return Usagef("invalid value %q for --output: must be %s", f.Value.String(), OneOf(formats))
	}
	return nil
}

// ReplaceUnprintable replaces control characters by ?, so that text cannot control the terminal.
func ReplaceUnprintable(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, text)
}
