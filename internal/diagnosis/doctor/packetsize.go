package doctor

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/concord-kv/concord/kv"
)

// sizeError describes a path that drops large packets. The sizes exclude the headers.
type sizeError struct{ arrived, lost int }

func (e *sizeError) Error() string {
	return fmt.Sprintf("the path loses packets above its MTU: %d bytes of data arrive, but %d do not", e.arrived, e.lost)
}

// explainSilence returns a [sizeError] if that is why a handshake has failed, and otherwise nil.
// The kernel of a paused process, which is just as silent, acknowledges packets of all sizes.
func (d *Doctor) explainSilence(ctx context.Context, peer uint64, err error) error {
	if !isHandshakeTimeout(err) || !d.dialed.usesKernel() {
		return nil
	}
	for _, m := range d.host.Machine.Members() {
		if m.ID == kv.MemberID(peer) && len(m.PeerAddrs) > 0 && isRemote(m.PeerAddrs[0]) {
			return findSizeLimit(func(size int) bool { return arrives(ctx, withoutScheme(m.PeerAddrs[0]), size) })
		}
	}
	return nil
}

// receivesLargePackets reports whether the machine of m acknowledges several large writes in a row.
func (d *Doctor) receivesLargePackets(ctx context.Context, m kv.Member) bool {
	const size, attempts = 8900, 3
	if !d.dialed.usesKernel() || len(m.PeerAddrs) == 0 || !isRemote(m.PeerAddrs[0]) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, interval/2) // too short for repeated losses
	defer cancel()
	for range attempts {
		if !arrives(ctx, withoutScheme(m.PeerAddrs[0]), size) {
			return false
		}
	}
	return true
}

// findSizeLimit returns a [sizeError] or nil. It repeats the last sizes to rule out random loss.
func findSizeLimit(arrives func(size int) bool) error {
	arrived := 0
	for _, size := range []int{100, 200, 300, 500, 1000, 1200, 1300, 1400, 1440, 4000, 8900} {
		if arrives(size) {
			arrived = size
			continue
		}
		const smallestMTU = 500 // RFC 791 requires 576 bytes with headers
		if arrived >= smallestMTU && arrives(arrived) && !arrives(size) && arrives(arrived) {
			return &sizeError{arrived: arrived, lost: size}
		}
		break
	}
	return nil
}

// arrives reports whether the machine at addr acknowledges one write of this size. The data is an
// incomplete TLS record, for whose rest a member waits without a complaint.
func arrives(ctx context.Context, addr string, size int) bool {
	ctx, cancel := context.WithTimeout(ctx, interval)
	defer cancel()
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return false
	}
	defer conn.Close()
	tcp := conn.(*net.TCPConn)
	_ = tcp.SetLinger(0) // otherwise the kernel keeps sending a lost packet
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	data := make([]byte, size)
	copy(data, "\x16\x03\x01\x40\x00") // a handshake record of 16 KiB
	_, err = conn.Write(data)
	arrived := false
	for err == nil && !arrived && sleep(ctx, 50*time.Millisecond) {
		dialedConn{conn: tcp}.ifOpen(func(socket uintptr) { arrived = isAcknowledged(socket) })
	}
	return arrived
}
