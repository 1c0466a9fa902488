//go:build unix

package process

import (
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// blockedOutput is the time after which a write to standard error is considered blocked.
const blockedOutput = time.Second

// stderrGuard writes to a duplicate of file descriptor 2 (standard error). While a write is
// blocked, it redirects descriptor 2 to /dev/null. Without this redirection, a panic would block
// when it prints its stack trace. The process would then not exit, and would not release its ports
// and its data directory.
type stderrGuard struct {
	out            *os.File
	outFD, discard int
}

// crashSafeStderr returns a writer for standard error. It is not safe for concurrent use.
//
// While a write is blocked, the writer redirects standard error to /dev/null. A panic would
// otherwise hang when it prints its stack trace; see [stderrGuard].
func crashSafeStderr() io.Writer {
	discard, err := unix.Open(os.DevNull, unix.O_WRONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return os.Stderr
	}
	out, err := unix.FcntlInt(uintptr(unix.Stderr), unix.F_DUPFD_CLOEXEC, unix.Stderr+1)
	if err != nil {
		_ = unix.Close(discard) // nothing was written
		return os.Stderr
	}
	return &stderrGuard{os.NewFile(uintptr(out), os.Stderr.Name()), out, discard}
}

func (g *stderrGuard) Write(b []byte) (int, error) {
	redirected := make(chan struct{})
	timer := time.AfterFunc(blockedOutput, func() {
		_ = unix.Dup2(g.discard, unix.Stderr) // after an error, the descriptor does not change
		close(redirected)
	})
	n, err := g.out.Write(b)
	if !timer.Stop() {
		<-redirected
		_ = unix.Dup2(g.outFD, unix.Stderr) // as above
	}
	return n, err
}
