package cmdutil

import (
	"io"
	"os"

	"github.com/concord-kv/concord/internal/sys/childprocess"
)

// Streams contains the standard input, output and error of a command.
type Streams struct {
	// In is the standard input. If a signal arrives during a read from it, the process exits. A
	// command that must clean up first, for example to restore the terminal settings, reads from
	// [output.Terminal] instead.
	In       io.Reader
	Out, Err io.Writer
}

// OpenInput opens a file that the user has named, and returns a function that closes it. Opening or
// reading a named pipe can block. A signal ends the process during such a wait.
func OpenInput(path string) (in io.Reader, closeFile func() error, err error) {
	defer childprocess.ExitOnSignal(nil)()
	f, err := os.Open(path)
	if err != nil {
		return nil, nil, err
	}
	return childprocess.Input(f), f.Close, nil
}
