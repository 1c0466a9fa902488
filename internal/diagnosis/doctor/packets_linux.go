package doctor

import "golang.org/x/sys/unix"

func packetsOf(socket uintptr) (_ packets, known bool) {
	info, err := unix.GetsockoptTCPInfo(int(socket), unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil || info.Data_segs_out == 0 { // Linux has this counter since 4.6
		return packets{}, false
	}
	return packets{sent: info.Data_segs_out, resent: info.Total_retrans}, true
}

// isAcknowledged reports whether the other side has acknowledged all data of a socket.
func isAcknowledged(socket uintptr) bool {
	waiting, err := unix.IoctlGetInt(int(socket), unix.SIOCOUTQ)
	return err != nil || waiting == 0
}
