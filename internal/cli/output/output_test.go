package output

import (
	"io"
	"strings"
	"testing"
	"time"
)

func TestPrintable(t *testing.T) {
	for in, want := range map[string]string{
		"": "", "plain": "plain", "über €": "über €", "two\nlines": `"two\nlines"`, "\xff": `"\xff"`,
		strings.Repeat("a", 80): strings.Repeat("a", 80),
		strings.Repeat("a", 81): strings.Repeat("a", 80) + "… (81 bytes)",
		// The text must not be cut within a character.
		strings.Repeat("a", 79) + "€uro": strings.Repeat("a", 79) + "… (85 bytes)",
	} {
		if got := Printable([]byte(in)); got != want {
			t.Errorf("printable(%q) = %q, want %q", in, got, want)
		}
	}
}

func TestFormatBytes(t *testing.T) {
	for n, want := range map[int64]string{-1: "-", 0: "0B", 999: "999B", 1024: "1.0K", 43 << 20: "43M", 1000 << 20: "1.0G", 47 << 30: "47G", 1 << 50: "1.0P", 1 << 62: "4096P"} {
		if got := FormatBytes(n); got != want {
			t.Errorf("formatBytes(%d) = %q, want %q", n, got, want)
		}
	}
}

func TestProgress(t *testing.T) {
	var terminal, other strings.Builder
	p := NewProgress(&other, "backup", "bytes", 20)
	p.next = time.Time{}
	for _, out := range []io.Writer{nil, &terminal} {
		p.terminal = out
		if n, err := p.Write(make([]byte, 5)); n != 5 || err != nil {
			t.Errorf("Write returned %d, %v; want 5, nil", n, err)
		}
	}
	p.End()
	if got, want := terminal.String(), "\rbackup: 10 of 20 bytes\n"; got != want {
		t.Errorf("terminal: %q, want %q", got, want)
	}
	if got := other.String(); got != "" {
		t.Errorf("output that is not a terminal: %q, want none", got)
	}
}

func TestEffect(t *testing.T) {
	for deletions, want := range []string{"write 3 keys", "write 2 keys and delete 1 key", "write 1 key and delete 2 keys", "delete 3 keys"} {
		if got := Effect(3, deletions); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
