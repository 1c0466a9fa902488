package cmdutil

import (
	"io"
	"os"

	"golang.org/x/term"

	"github.com/concord-kv/concord/internal/childprocess"
)

// Streams contains the standard input, output and error of a command.
type Streams struct {
	// In ends the process if a signal arrives during a read. A command that must clean up, for example
	// restore the terminal, reads from [Terminal] instead.
	In       io.Reader
	Out, Err io.Writer
}

// Terminal returns the file of a reader or writer that is a terminal, otherwise nil.
func Terminal(stream any) *os.File {
	if f := childprocess.File(stream); f != nil && term.IsTerminal(int(f.Fd())) {
		return f
	}
	return nil
}

// IsTerminal reports whether a reader or writer is a terminal.
func IsTerminal(stream any) bool { return Terminal(stream) != nil }

// OpenInput opens a file that the user has named, and returns a function that closes it. The file can be
// a named pipe: a signal ends the process while it waits for the writer or for data.
func OpenInput(path string) (in io.Reader, closeFile func() error, err error) {
	defer childprocess.ExitOnSignal(nil)()
	f, err := os.Open(path)
	if err != nil {
		return nil, nil, err
	}
	return childprocess.Input(f), f.Close, nil
}
