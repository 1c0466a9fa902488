package cmdutil

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/internal/sys/childprocess"
)

// daemonWait is how long to wait for the end of a program's error output after the program has
// exited. The limit is needed because a daemon that the program has started can keep the pipe open.
const daemonWait = time.Second

// tailSize is the number of recorded bytes.
const tailSize = 32 << 10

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
	e := &errorOutput{pipe: pipe, reader: r, out: cmd.Stderr}
	e.startCopy()
	cmd.Stderr = pipe
	return e.end, nil
}

type errorOutput struct {
	pipe   *os.File      // the program writes to it
	reader *os.File      // the other end of the pipe
	out    io.Writer     // the standard error of this process
	copied chan struct{} // closed when copy has ended

	mu   sync.Mutex // also held during a write, so that a worker whose output blocks takes no further job
	tail []byte
}

func (e *errorOutput) startCopy() {
	e.copied = make(chan struct{})
	go e.copy()
}

// copy copies a child process's error output from the pipe to e.out, until the last process has
// closed the pipe. If a write fails, copy closes the pipe, so that the child's writes fail too.
func (e *errorOutput) copy() {
	defer close(e.copied)
	closed := make(chan os.Signal, 1) // SIGPIPE must not end this process before it has stored the result
	signal.Notify(closed, syscall.SIGPIPE)
	defer signal.Stop(closed)
	buffer := make([]byte, tailSize)
	for {
		n, err := e.reader.Read(buffer)
		if errors.Is(err, os.ErrDeadlineExceeded) { // see leaveToRelay
			return
		}
		if err == nil {
			err = e.write(buffer[:n])
		}
		if err != nil {
			_ = e.reader.Close()
			return
		}
	}
}

func (e *errorOutput) write(text []byte) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.tail = append(e.tail, text...)
	e.tail = e.tail[max(0, len(e.tail)-tailSize):]
	_, err := e.out.Write(text)
	return err
}

// leaveToRelay lets another process read the pipe, so that a daemon can still write to it after
// this process has ended. The daemon would otherwise die from SIGPIPE.
//
// The program does not get the file itself, because the file can also contain the output of other
// programs. That output must not be stored in the cluster.
func (e *errorOutput) leaveToRelay() {
	if !isFile(e.out) || e.reader.SetReadDeadline(time.Now()) != nil {
		return
	}
	<-e.copied
	if childprocess.StartRelay(e.reader, childprocess.File(e.out)) == nil {
		_ = e.reader.Close()
		return
	}
	_ = e.reader.SetReadDeadline(time.Time{}) // after an error, the read fails too
	e.startCopy()
}

// isFile reports whether w is a file or a device. The reader of a pipe or socket would wait for a
// relay.
func isFile(w io.Writer) bool {
	info, err := childprocess.File(w).Stat()
	return err == nil && info.Mode()&(os.ModeNamedPipe|os.ModeSocket) == 0
}

func (e *errorOutput) end() string {
	_ = e.pipe.Close() // nothing was written through this descriptor
	select {
	case <-e.copied:
	case <-time.After(daemonWait):
		e.leaveToRelay()
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return strings.ToValidUTF8(string(e.tail), "")
}
