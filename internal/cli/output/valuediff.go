package output

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/rogpeppe/go-internal/diff"
)

const (
	// maxDiffLines is the maximum number of lines that ValueDiff prints for a value.
	maxDiffLines = 20
	// maxDiffBytes is the size of a value above which ValueDiff prints only the size.
	maxDiffBytes = 1 << 20
)

// HiddenDiff is like [ValueDiff] for values that must not be printed.
func HiddenDiff(key string, before, after []byte) string {
	return ChangeSign(before, after) + Printable([]byte(key)) + " (value hidden)\n"
}

// ValueDiff describes the change of a key for the user. The parameter before is nil for a new key,
// and the parameter after is nil for a deleted key. Values with several lines are shown as a
// unified diff. Long values are shortened.
func ValueDiff(key string, before, after []byte) string {
	sign := ChangeSign(before, after)
	head := sign + Printable([]byte(key)) + ":"
	switch {
	case !isText(before) || !isText(after):
		return head + " " + change(sign, sizeText(before), sizeText(after)) + "\n"
	case !hasLines(before) && !hasLines(after):
		sizeBefore, sizeAfter := len(before), len(after)
		if end := []byte("\n"); bytes.HasSuffix(before, end) && bytes.HasSuffix(after, end) {
			before, after = before[:len(before)-1], after[:len(after)-1]
		}
		before, after = differentPart(before, after)
		return head + " " + change(sign, orQuotes(before, sizeBefore), orQuotes(after, sizeAfter)) + "\n"
	case sign == "- ":
		return head + " " + sizeText(before) + "\n"
	}
	text := string(diff.Diff("before", before, "after", after))
	lines := strings.SplitAfter(strings.TrimSuffix(text, "\n"), "\n")[3:] // without the names
	more := len(lines) - maxDiffLines
	if more > 0 {
		lines = append(lines[:maxDiffLines], fmt.Sprintf("… %d more lines", more))
	}
	var b strings.Builder
	b.WriteString(head + "\n")
	for _, line := range lines {
		line = strings.ReplaceAll(strings.TrimSuffix(line, "\n"), "\r", "^M") // as git shows it
		b.WriteString("    " + ReplaceUnprintable(line) + "\n")
	}
	return b.String()
}

// ChangeSign returns the sign with which a [ValueDiff] starts. It shows whether the key was
// created, changed or deleted.
func ChangeSign(before, after []byte) string {
	switch {
	case before == nil:
		return "+ "
	case after == nil:
		return "- "
	}
	return "~ "
}

// orQuotes is like printablePart, and also quotes a value that is empty, looks empty, or starts or
// ends with a space.
func orQuotes(value []byte, size int) string {
	text := printablePart(value, size)
	if text == string(value) && (text == "" || text == `""` || text != strings.TrimSpace(text)) {
		return strconv.Quote(text)
	}
	return text
}

// change formats the old and the new value for a diff. The parameter sign is "+ " for a new key,
// and "- " for a deleted key.
func change(sign, before, after string) string {
	switch sign {
	case "+ ":
		return after
	case "- ":
		return before
	}
	return before + " -> " + after
}

func isText(value []byte) bool {
	return len(value) <= maxDiffBytes && utf8.Valid(value) && !bytes.Contains(value, []byte{0})
}

func hasLines(value []byte) bool {
	return bytes.Contains(bytes.TrimSuffix(value, []byte("\n")), []byte("\n"))
}

func sizeText(value []byte) string {
	if isText(value) && len(value) > 0 {
		return Count(1+bytes.Count(bytes.TrimSuffix(value, []byte("\n")), []byte("\n")), "line") + ", " + Count(len(value), "byte")
	}
	return Count(len(value), "byte")
}

// differentPart shortens two long values that have a common prefix. It keeps about the last 20
// bytes of this prefix, and replaces the bytes before them by "…".
func differentPart(a, b []byte) (restA, restB []byte) {
	const limit, context = 80, 20 // limit is the same as in printablePart
	if len(a) == 0 || len(b) == 0 || max(len(a), len(b)) <= limit {
		return a, b
	}
	same := 0
	for same < min(len(a), len(b)) && a[same] == b[same] {
		same++
	}
	if same < 2*context {
		return a, b
	}
	same -= context
	for !utf8.RuneStart(a[same]) {
		same--
	}
	return append([]byte("…"), a[same:]...), append([]byte("…"), b[same:]...)
}
