package output

import (
	"bytes"
	"io"
	"sync"
	"unicode"
	"unicode/utf8"

	"github.com/concord-kv/concord/internal/sys/childprocess"
	"github.com/concord-kv/concord/internal/text/quote"
)

// Escaped returns a writer with which text cannot control a terminal. If w is a terminal, the
// writer passes each control code through [quote.Text]. Otherwise it is w, so that pipes and files
// receive the exact data.
func Escaped(w io.Writer) io.Writer {
	if terminal := Terminal(w); terminal != nil {
		return &escaper{out: terminal}
	}
	return w
}

// Unescaped returns the writer behind [Escaped]. Use it to draw on a terminal.
func Unescaped(w io.Writer) io.Writer {
	if filter, ok := w.(childprocess.Filter); ok {
		return filter.Unfiltered()
	}
	return w
}

type escaper struct {
	out io.Writer

	mu      sync.Mutex
	partial []byte // the start of a character that the next write completes
}

func (e *escaper) Unfiltered() io.Writer { return e.out }

func (e *escaper) Write(p []byte) (int, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	text := append(e.partial, p...)
	safe := make([]byte, 0, len(text))
	for utf8.FullRune(text) {
		_, size := utf8.DecodeRune(text)
		if startsWithControlCode(text) {
			safe = append(safe, quote.Text(string(text[:size]))...)
		} else {
			safe = append(safe, text[:size]...)
		}
		text = text[size:]
	}
	e.partial = bytes.Clone(text)
	if _, err := e.out.Write(safe); err != nil {
		return 0, err
	}
	return len(p), nil
}

// startsWithControlCode reports whether the first character of text can hide, overwrite or reorder
// other text. Tabs and line ends cannot.
func startsWithControlCode(text []byte) bool {
	r, size := utf8.DecodeRune(text)
	if r == '\t' || r == '\n' || bytes.HasPrefix(text, []byte("\r\n")) {
		return false
	}
	invalid := r == utf8.RuneError && size == 1
	return invalid || unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r)
}
