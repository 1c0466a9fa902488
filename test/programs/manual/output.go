//go:build linux

package main

import (
	"regexp"
	"slices"
	"strings"
)

// omission is a line in the example output of a manual page that stands for any number of lines.
const omission = "..."

var (
	secret  = regexp.MustCompile(`(sk_concord_(?:join_|login_)?)[\w-]{20,}`)
	lineEnd = regexp.MustCompile(`\r+\n`)
	// controls matches terminal escape sequences, such as colours, and text that is overwritten
	// after a carriage return.
	controls = regexp.MustCompile(`\x1b\[[0-9;?]*[A-Za-z]|[^\n]*\r`)
	// ids matches IDs, cryptographic keys and fingerprints in a command's output.
	ids = regexp.MustCompile(`\b([0-9a-f]{8,}|[A-Z2-7]{26}|age1\w+|[0-9A-F:]{95})\b`)
	// varying matches the parts of a command's output that differ between two runs, such as times,
	// sizes and revisions.
	varying = regexp.MustCompile(strings.Join([]string{
		`\d{4}-\d\d-\d\d([T ]\d\d:\d\d(:[\d.]+)?Z?)?|\b\d\d:\d\d:\d\d\b`, // times
		`\b(\d[\d.]* ?([nµm]?s|[mhd]|[KMGT]i?B|[BKMGT]|bytes))+\b`,       // durations and sizes
		`(?i:revisions?|index|term|pid|etag|token)"?:? ?"?\d+( to \d+)?|(undo|--rev|id:) \d+`,
		` 0\.\d+\.\d+\S*`,             // versions
		`(?m:  (leader|follower) .*)`, // measurements of a member
		`(10\.0\.0\.\d:2379(, )?){3}`, // members in the order of their IDs
	}, "|"))
)

// displayed converts raw terminal output to the form in which the manual prints it. It removes
// control sequences, replaces the home directory by ~, and shortens secrets.
func displayed(output, home string) []string {
	output = controls.ReplaceAllString(lineEnd.ReplaceAllString(output, "\n"), "")
	output = secret.ReplaceAllString(strings.ReplaceAll(output, home, "~"), "$1…")
	var lines []string
	for line := range strings.Lines(strings.Trim(output, "\n")) {
		lines = append(lines, strings.TrimRight(line, " \n"))
	}
	return lines
}

// matches reports whether a command's actual output (got) equals the output in the manual (shown).
// It ignores spacing, and text that differs between runs, such as times and IDs.
func matches(shown, got []string) bool {
	var pattern strings.Builder
	for _, line := range normalized(shown) {
		if line == omission+"\n" {
			pattern.WriteString(`(.*\n)*`)
		} else {
			pattern.WriteString(regexp.QuoteMeta(line))
		}
	}
	return regexp.MustCompile("^" + pattern.String() + "$").MatchString(strings.Join(normalized(got), ""))
}

func normalized(lines []string) (out []string) {
	for _, line := range lines {
		// Replace IDs first, because the start of an ID could be mistaken for a number.
		line = varying.ReplaceAllString(ids.ReplaceAllString(strings.ToValidUTF8(line, "?"), " * "), " * ")
		out = append(out, strings.Join(strings.Fields(line), " ")+"\n")
	}
	return slices.DeleteFunc(out, func(line string) bool { return line == "\n" })
}
