package cmdutil

import "io"

// Streams contains the standard input, output and error of a command.
type Streams struct {
	// In is the standard input. If a signal arrives during a read from it, the process exits. A
	// command that must clean up first, for example to restore the terminal settings, reads from
	// [output.Terminal] instead.
	In       io.Reader
	Out, Err io.Writer
}
