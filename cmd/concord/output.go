package main

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/concord-kv/concord/kv"
)

// jsonKV is the JSON format of a key. A key or value that is not valid UTF-8 is in the
// field with the suffix Base64 instead.
type jsonKV struct {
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

func toJSONKV(k *kv.KeyValue, now kv.Time, values bool) jsonKV {
	out := jsonKV{
		CreateRevision: int64(k.CreateRevision), ModRevision: int64(k.ModRevision), Version: k.Version,
	}
	out.Key, out.KeyBase64 = jsonText(k.Key)
	if values {
		out.Value, out.ValueBase64 = jsonText(k.Value)
	}
	if k.Lease != 0 {
		out.Lease = k.Lease.String()
	}
	if k.Expires != 0 && now != 0 {
		out.TTLMillis = max(1, int64(k.Expires-now))
	}
	return out
}

func jsonText(b []byte) (text *string, encoded string) {
	if utf8.Valid(b) {
		s := string(b)
		return &s, ""
	}
	return nil, base64.StdEncoding.EncodeToString(b)
}

// printJSON writes v as indented JSON.
func printJSON(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

// printJSONLine writes v as JSON in one line.
func printJSONLine(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}

func printLines[T any](w io.Writer, items []T) error {
	for _, item := range items {
		if err := printJSONLine(w, item); err != nil {
			return err
		}
	}
	return nil
}

// printValue prints the parameter result as JSON if the output format is json or jsonl. Otherwise
// it prints the parameter value as a line of text.
func (g *globals) printValue(result any, value string) error {
	switch g.output {
	case "json":
		return printJSON(g.std.out, result)
	case "jsonl":
		return printJSONLine(g.std.out, result)
	}
	_, err := fmt.Fprintln(g.std.out, value)
	return err
}

func printTable(w io.Writer, header []string, rows [][]string) error {
	tw := tabwriter.NewWriter(w, 0, 4, 2, ' ', 0)
	fmt.Fprintln(tw, strings.Join(header, "\t"))
	for _, row := range rows {
		for i, cell := range row {
			row[i] = replaceUnprintable(cell)
		}
		fmt.Fprintln(tw, strings.Join(row, "\t"))
	}
	return tw.Flush()
}

// oneLine returns a key or name for output with one item per line. It quotes text with line breaks:
// otherwise a script that reads the lines would process the wrong keys.
func oneLine[T string | []byte](text T) string {
	if strings.ContainsAny(string(text), "\r\n") {
		return strconv.Quote(string(text))
	}
	return string(text)
}

// printable returns b for display, shortened to 80 bytes. It quotes text with
// unprintable characters.
func printable(b []byte) string {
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

// ttlLeft returns the time until the expiry time t, or "-" if the key does not expire.
func ttlLeft(t, now kv.Time) string {
	if t == 0 {
		return "-"
	}
	return max(0, t.Sub(now)).String()
}

func leaseText(id kv.LeaseID) string {
	if id == 0 {
		return "-"
	}
	return id.String()
}

func orDash(text string) string {
	if text == "" {
		return "-"
	}
	return text
}

// formatMicros formats a number of microseconds as a duration with about three digits.
func formatMicros(micros int64) string {
	d := time.Duration(micros) * time.Microsecond
	for unit := time.Microsecond; unit <= time.Second; unit *= 1000 {
		if d < 10*unit {
			return d.Round(unit / 100).String()
		}
		if d < 100*unit {
			return d.Round(unit / 10).String()
		}
		if d < 1000*unit {
			return d.Round(unit).String()
		}
	}
	return d.Round(time.Second).String()
}

// formatBytes formats n with at most three digits and a unit, for example 1.5M. It returns "-" if n
// is negative, which means that the size is unknown.
func formatBytes(n int64) string {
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
