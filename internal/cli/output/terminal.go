package output

import (
	"os"

	"golang.org/x/term"

	"github.com/concord-kv/concord/internal/sys/childprocess"
)

// Terminal returns the file of a reader or writer that is a terminal, otherwise nil.
func Terminal(stream any) *os.File {
	if e, ok := stream.(*escaper); ok {
		stream = e.out
	}
	if f := childprocess.File(stream); f != nil && term.IsTerminal(int(f.Fd())) {
		return f
	}
	return nil
}

// IsTerminal reports whether a reader or writer is a terminal.
func IsTerminal(stream any) bool { return Terminal(stream) != nil }
