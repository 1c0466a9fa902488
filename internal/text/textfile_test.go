package text_test

import (
	"encoding/binary"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf16"

	"github.com/concord-kv/concord/internal/text/textfile"
)

func encode(text string, order binary.AppendByteOrder) (data []byte) {
	for _, unit := range utf16.Encode([]rune(text)) {
		data = order.AppendUint16(data, unit)
	}
	return data
}

// variants returns text as different editors and shells save it.
func variants(text string) map[string][]byte {
	windows := strings.ReplaceAll(text, "\n", "\r\n")
	return map[string][]byte{
		"UTF-8": []byte(text), "byte-order mark": []byte("\uFEFF" + text), "CRLF": []byte(windows), "CR": []byte(strings.ReplaceAll(text, "\n", "\r")),
		"no line end":             []byte(strings.TrimSuffix(text, "\n")),
		"UTF-16 of PowerShell":    encode("\uFEFF"+windows, binary.LittleEndian),
		"big-endian UTF-16":       encode("\uFEFF"+text, binary.BigEndian),
		"UTF-16 without a mark":   encode(text, binary.LittleEndian),
		"UTF-16BE without a mark": encode(windows, binary.BigEndian),
	}
}

func TestTextFileLines(t *testing.T) {
	const text = "# the members\n\n 10.0.0.1:2380 \n\t# old: 10.0.0.9\na # b\n"
	for name, data := range variants(text) {
		if got, want := textfile.Lines(data), []string{"10.0.0.1:2380", "a # b"}; !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
	if got := textfile.Lines([]byte("\uFEFF# only a comment\r\n\r\n")); len(got) > 0 {
		t.Errorf("got %q, want no lines", got)
	}
}

func TestFirstLine(t *testing.T) {
	for name, data := range variants("# token of the web server\n\nsk_1 \nsk_2\n") {
		for _, r := range []io.Reader{strings.NewReader(string(data)), iotest.OneByteReader(strings.NewReader(string(data)))} {
			if got, err := textfile.FirstLine(r, textfile.Content); got != "sk_1" || err != nil {
				t.Errorf("%s: got %q, %v", name, got, err)
			}
		}
	}
	split := iotest.OneByteReader(strings.NewReader("\uFEFF# token\r\n# für den Webserver\r\nsk_1\r\n"))
	if got, err := textfile.FirstLine(split, textfile.Content); got != "sk_1" || err != nil {
		t.Errorf("a character in two parts: got %q, %v", got, err)
	}
	never := iotest.ErrReader(io.ErrUnexpectedEOF)
	if got, err := textfile.FirstLine(io.MultiReader(strings.NewReader("first\n"), never), textfile.Content); got != "first" || err != nil {
		t.Errorf("did not stop after the first line: got %q, %v", got, err)
	}
}

// Binary data is not text, and must not change. The cluster secret can be such data.
func TestDecodeBinary(t *testing.T) {
	for _, data := range []string{"\x80\x00\x01\x00\r\n\x7f", "caf\xe9", "\x00\x00\x00\x00", "a\x00"} {
		if got := textfile.Decode([]byte(data)); got != data {
			t.Errorf("Decode(%q) = %q", data, got)
		}
	}
}
