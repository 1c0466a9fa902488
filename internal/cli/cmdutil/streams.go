package cmdutil

import (
	"io"
	"os"

	"github.com/concord-kv/concord/internal/cli/output"
)

// Streams contains the standard input, output and error of a command.
type Streams struct {
	// In is the standard input. If a signal arrives during a read from it, the process exits. A
	// command that must clean up first, for example to restore the terminal settings, reads from
	// [output.Terminal] instead.
	In       io.Reader
	Out, Err io.Writer
}

// ReloadOnHangup reports whether a member in this process treats SIGHUP as a request to reload its
// files. In a terminal it does not, so that closing the terminal ends the process.
func ReloadOnHangup() bool { return !output.IsTerminal(os.Stdin) }
