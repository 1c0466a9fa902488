package cmdutil

import (
	"io"
	"os"

	"golang.org/x/term"
)

func asTerminal(in io.Reader) *os.File {
	if f, ok := in.(*os.File); ok && IsTerminal(f) {
		return f
	}
	return nil
}

// Streams contains the standard input, output and error of a command.
type Streams struct {
	In       io.Reader
	Out, Err io.Writer
}

// IsTerminal reports whether a reader or writer is a terminal.
func IsTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}
