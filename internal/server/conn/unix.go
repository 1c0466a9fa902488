package conn

import (
	"io/fs"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"

	"github.com/concord-kv/concord/internal/sys/posix"
)

// Listen listens on host:port, or on the unix socket of unix:path or unix://path.
func Listen(addr string) (net.Listener, error) {
	if path, ok := strings.CutPrefix(addr, "unix:"); ok {
		return listenUnix(strings.TrimPrefix(path, "//"))
	}
	return net.Listen("tcp", addr)
}

// listenUnix listens on a unix socket. It replaces a socket file that a killed process has left.
func listenUnix(path string) (net.Listener, error) {
	addr := &net.UnixAddr{Net: "unix", Name: path} // the absolute path could exceed the length limit of socket addresses
	l, err := net.ListenUnix("unix", addr)
	if posix.IsError(err, syscall.EADDRINUSE) && isStaleSocket(path) {
		if err := os.Remove(path); err != nil {
			return nil, err
		}
		l, err = net.ListenUnix("unix", addr)
	}
	if err != nil {
		return nil, err
	}
	if strings.HasPrefix(path, "@") { // an abstract socket has no file
		return l, nil
	}
	l.SetUnlinkOnClose(false)
	return &unixListener{UnixListener: l, path: posix.AbsPath(path)}, nil
}

// unixListener is a Unix socket listener that deletes its socket file when it is closed. It uses
// the file's absolute path. With a relative path, it could delete the wrong file after a change of
// the working directory.
type unixListener struct {
	*net.UnixListener
	path   string
	remove sync.Once
}

func (l *unixListener) Close() error {
	l.remove.Do(func() { _ = os.Remove(l.path) }) // the next start replaces a file that remains
	return l.UnixListener.Close()
}

func isStaleSocket(path string) bool {
	if info, err := os.Lstat(path); err != nil || info.Mode().Type() != fs.ModeSocket {
		return false
	}
	c, err := net.Dial("unix", path)
	if err == nil {
		_ = c.Close()
	}
	return posix.IsError(err, syscall.ECONNREFUSED)
}
