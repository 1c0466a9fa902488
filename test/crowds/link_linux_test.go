package crowds

import "syscall"

// likeEthernet gives a connection small segments and buffers. With those of the loopback device,
// the kernel would take whole responses from the member, however slow the link is.
func likeEthernet(_, _ string, c syscall.RawConn) (err error) {
	set := func(fd uintptr) {
		err = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, 1400)
		if err == nil {
			err = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 32<<10)
		}
	}
	if err := c.Control(set); err != nil {
		return err
	}
	return err
}
