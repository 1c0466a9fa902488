// Package output formats the results of commands: JSON, tables, differences, and text that is safe
// for a terminal.
package output

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"unicode"
	"unicode/utf8"
)

// PrintTable writes header and rows as aligned columns. It modifies rows in place, by passing each
// cell through [ReplaceUnprintable].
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

// Printable returns b for display, shortened to 80 bytes. It quotes text with
// unprintable characters.
func Printable(b []byte) string { return printablePart(b, len(b)) }

// printablePart is like Printable, but b may be only a part of a value. size is the length of the
// whole value in bytes.
func printablePart(b []byte, size int) string {
	const limit = 80
	text, suffix := string(b), ""
	if len(text) > limit {
		text, suffix = text[:limit], fmt.Sprintf("… (%d bytes)", size)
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

// ReplaceUnprintable replaces control characters by ?, so that text cannot control the terminal.
func ReplaceUnprintable(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, text)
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

// Count returns a number with a noun that has a regular plural, as in "1 key" or "2 keys".
func Count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// OneOf returns the values as "a, b or c".
func OneOf(values []string) string {
	last := len(values) - 1
	if last < 1 {
		return strings.Join(values, "")
	}
	return strings.Join(values[:last], ", ") + " or " + values[last]
}
