package limits

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// socketTraffic returns the bytes that the client has acknowledged or sent, or 0 if that is
// unknown.
func socketTraffic(c Conn) (bytes int64) {
	socket, ok := c.(syscall.Conn)
	if !ok {
		return 0
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return 0
	}
	_ = raw.Control(func(fd uintptr) { // an error means that c is closed
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			bytes = int64(info.Bytes_acked + info.Bytes_received)
		}
	})
	return bytes
}
