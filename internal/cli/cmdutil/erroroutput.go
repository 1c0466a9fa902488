package cmdutil

import (
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/concord-kv/concord/internal/cli/output"
)

// daemonWait is how long to wait for the end of a program's error output after the program has
// exited. The limit is needed because a daemon that the program has started can keep the pipe open.
const daemonWait = time.Second

// CaptureErrors records the last few kilobytes that cmd writes to standard error, while still
// passing them on. To get them, call the returned function once, after the program has exited.
func CaptureErrors(cmd *exec.Cmd) (end func() string, err error) {
	// Capture nothing if standard error is a terminal. Capturing would make the program see a pipe
	// instead of the terminal.
	if output.IsTerminal(cmd.Stderr) {
		return func() string { return "" }, nil
	}
	r, pipe, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	e := &errorOutput{pipe: pipe, copied: make(chan struct{})}
	go e.copy(cmd.Stderr, r)
	cmd.Stderr = pipe
	return e.end, nil
}

type errorOutput struct {
	pipe   *os.File      // the program writes to it
	copied chan struct{} // closed after the last process has closed the pipe

	mu   sync.Mutex // also held during a write, so that a worker whose output blocks takes no further job
	tail []byte
}

// copy copies a child process's error output from the pipe r to w, and keeps the last bytes in
// e.tail. If a write to w fails, copy closes the pipe, so that the child's writes fail too.
func (e *errorOutput) copy(w io.Writer, r *os.File) {
	defer close(e.copied)
	defer r.Close()
	closed := make(chan os.Signal, 1) // SIGPIPE must not end this process before it has stored the result
	signal.Notify(closed, syscall.SIGPIPE)
	defer signal.Stop(closed)
	buffer := make([]byte, 32<<10)
	for {
		n, err := r.Read(buffer)
		if err != nil {
			return
		}
		e.mu.Lock()
		e.tail = append(e.tail, buffer[:n]...)
		e.tail = e.tail[max(0, len(e.tail)-len(buffer)):]
		_, err = w.Write(buffer[:n])
		e.mu.Unlock()
		if err != nil {
			return
		}
	}
}

func (e *errorOutput) end() string {
	_ = e.pipe.Close() // nothing was written through this descriptor
	select {
	case <-e.copied:
	case <-time.After(daemonWait):
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return strings.ToValidUTF8(string(e.tail), "")
}
