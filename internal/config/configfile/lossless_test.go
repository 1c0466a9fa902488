package configfile

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/concord-kv/concord/test/harness/oddkeys"
)

func oddEntries(seed uint64) (entries []Entry) {
	for key, value := range oddkeys.Pairs(seed) {
		entries = append(entries, Entry{Key: key, Value: value})
	}
	return entries
}

func sortedText(entries []Entry) string {
	lines := make([]string, len(entries))
	for i, e := range entries {
		lines[i] = fmt.Sprintf("%q=%q", e.Key, e.Value)
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// Encode either returns a file that Parse converts back to the same entries, or names a key.
func TestEncodeIsLossless(t *testing.T) {
	stored := map[Format]int{}
	for _, format := range Formats {
		for seed := range uint64(300) {
			entries := oddEntries(seed)
			if format == Env || seed%2 == 1 { // mostly normal keys and values
				for i := range entries {
					entries[i].Key = fmt.Sprintf("KEY%d", i)
				}
			}
			data, err := Encode(format, entries)
			if invalid := (*KeyError)(nil); errors.As(err, &invalid) {
				continue
			} else if err != nil {
				t.Fatalf("%s, seed %d: the error names no key: %v\n%s", format, seed, err, sortedText(entries))
			}
			got, err := Parse(format, data)
			if err != nil || sortedText(got.Entries) != sortedText(entries) {
				t.Fatalf("%s, seed %d: %v\ngot\n%s\nwant\n%s\nfile\n%s", format, seed, err, sortedText(got.Entries), sortedText(entries), data)
			}
			stored[format]++
		}
		if stored[format] < 10 {
			t.Errorf("%s: only %d of 300 configurations could be stored", format, stored[format])
		}
	}
}

// FuzzParse checks that no input causes a panic, and that Encode can store what Parse returns.
func FuzzParse(f *testing.F) {
	for _, seed := range []string{"a: [1, {b: c}]\n<<: {x: y}\n", `{"a": {"b": [null, 1e3]}}`, "[a]\nb = 1\n[[c]]\nd.e = 'x'\n", "A='x'\nexport B=\"\\n\" # c\n"} {
		for i := range Formats {
			f.Add(i, []byte(seed))
		}
	}
	f.Fuzz(func(t *testing.T, format int, data []byte) {
		if format < 0 || format >= len(Formats) {
			return
		}
		file, err := Parse(Formats[format], data)
		entries := file.Entries
		if err != nil || len(entries) == 0 {
			return
		}
		invalid := (*KeyError)(nil)
		if _, err := Encode(Formats[format], entries); err != nil && !errors.As(err, &invalid) {
			t.Errorf("%s: %v\n%s", Formats[format], err, sortedText(entries))
		}
	})
}
