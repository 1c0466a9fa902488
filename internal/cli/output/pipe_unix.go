//go:build unix

package output

import (
	"io"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// IsBrokenPipe reports whether w is a pipe whose read end is closed, as after head has exited in "|
// head".
func IsBrokenPipe(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	if info, err := f.Stat(); err != nil || info.Mode().Type() != fs.ModeNamedPipe {
		return false
	}
	fds := []unix.PollFd{{Fd: int32(f.Fd()), Events: unix.POLLOUT}}
	_, err := unix.Poll(fds, 0)
	return err == nil && fds[0].Revents&(unix.POLLERR|unix.POLLHUP) != 0
}
